// The update of one device, in words.
import { short } from './text';

/** What the query name `firmware` says about a device in a campaign. */
export interface Update {
  campaign?: string;
  phase?: number;
  state?: string;
  /** The state of the rollback, if there is one. The members below are then about it. */
  rollback?: string;
  target?: string;
  progress?: number;
  detail?: string;
  changed?: string;
}

export const OPEN = ['offered', 'working', 'installed', 'cancelling'],
  FAILED = ['failed', 'lost'];
const WORDS: Record<string, string> = {
  working: 'under way',
  installed: 'installed, not yet confirmed',
  lost: 'no result by the deadline',
};

export const word = (state: string): string => WORDS[state] ?? state;

/** `under way, 40 %` or `rollback failed`. */
export function stateOf({ state = '', rollback, progress }: Update): string {
  const now = rollback ?? state,
    percent = now === 'working' && progress !== undefined ? `, ${progress} %` : '';
  if (now === 'succeeded') return rollback ? 'rolled back' : 'updated';
  return `${rollback ? 'rollback: ' : ''}${word(now)}${percent}`;
}

/** An event of the source `firmware`. */
export interface UpdateEvent {
  campaign?: string;
  rollback?: boolean;
  state?: string;
  /** Such as `pump:2.5.0`. Absent before the first offer. */
  firmware?: string;
  detail?: string;
}

export const versionOf = (firmware = ''): string => firmware.slice(firmware.indexOf(':') + 1);

export const sayUpdate = ({ campaign, rollback, state = '', firmware, detail }: UpdateEvent): string =>
  `${rollback ? 'rollback' : 'update'}${firmware ? ` to ${versionOf(firmware)}` : ''} in the campaign ${campaign}: ${word(state)}${detail ? ` (${short(detail)})` : ''}`;
