// What tags say about devices: a name for people, and the groups that a plant has.

export type Tags = Record<string, unknown>;

export interface Row {
  deviceId: string;
  /** Absent if the past does not tell. */
  connectionState?: string;
  /** Whether it has ever had a connection. */
  wasConnected?: boolean;
  /** The version of its firmware, as campaigns see it. */
  running?: string;
  /** The reported property, for a device that follows no convention. */
  firmware?: unknown;
  lastActivityTime?: string;
  tags?: Tags;
}

/** The last activity of a device that has never been active. */
export const NEVER = '0001-01-01T00:00:00Z';
/** Offline is a device that had a connection and lost it, unless it was replaced. `IS_DEFINED` lets `NOT` find the devices whose past is not known. */
export const OFFLINE =
  "connectionState = 'Disconnected' AND IS_DEFINED(wasConnected) AND wasConnected AND NOT IS_DEFINED(tags.replacedBy)";
export const isReplaced = ({ tags }: Row): boolean => tags?.replacedBy !== undefined;
export const isOffline = (row: Row): boolean =>
  row.connectionState === 'Disconnected' && row.wasConnected === true && !isReplaced(row);
/** It sends without a connection of its own: over HTTPS, or on a topic that names it. */
export const isConnectionless = ({ wasConnected, lastActivityTime }: Row): boolean =>
  wasConnected === false && (lastActivityTime ?? NEVER) !== NEVER;

/** Tags that name a device, best first. */
const NAMES = ['name', 'displayName', 'title', 'description', 'label'];
/** Tags that usually say where a device is. */
const PLACES = /^(area|site|building|plant|location|zone|region|line|floor|room|customer|group)$/i;
const GROUPS_MAX = 16;

/** What people call a device; empty if it has only its id. */
export function nameOf(tags: Tags | undefined): string {
  const found = NAMES.map((name) => tags?.[name]).find((value) => typeof value === 'string' && value);
  return typeof found === 'string' ? found : '';
}

/** The tags that divide devices into a few groups: places first, then those that most devices have. */
export function groupings(rows: Row[]): string[] {
  const values = new Map<string, Map<string, number>>();
  for (const { tags } of rows) {
    for (const [tag, value] of Object.entries(tags ?? {})) {
      if (NAMES.includes(tag) || (typeof value !== 'string' && typeof value !== 'number' && typeof value !== 'boolean'))
        continue;
      const seen = values.get(tag) ?? new Map<string, number>();
      seen.set(String(value), (seen.get(String(value)) ?? 0) + 1);
      values.set(tag, seen);
    }
  }
  const sized = [...values].map(([tag, seen]) => ({
    tag,
    groups: seen.size,
    devices: [...seen.values()].reduce((a, b) => a + b, 0),
  }));
  const useful = sized.filter(
    ({ groups, devices }) => groups > 1 && groups <= GROUPS_MAX && groups < devices && devices > rows.length / 3,
  );
  const rank = ({ tag, devices }: (typeof useful)[number]) => devices + (PLACES.test(tag) ? rows.length : 0);
  return useful.sort((a, b) => rank(b) - rank(a)).map(({ tag }) => tag);
}

/** A child has the id `GATEWAY~NAME`. Empty for any other device. */
export const gatewayOf = (id: string): string => id.slice(0, Math.max(0, id.indexOf('~')));
