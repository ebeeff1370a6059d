// An alarm: what a rule has noticed about a device, and what people have done about it.
import { AlarmSeverity, type Alarm as Listed, type AlarmNote } from '../gen/drover/admin/v1/alarms_pb';
import { entry } from './events';
import type { Message } from '../gen/drover/admin/v1/messages_pb';
import type { Mark } from './plot';
import { capital } from './text';
import { MINUTE, ms } from './time.svelte';
import { isObject, type Document, type Json } from './twin';

/** 1 is critical. */
export type Severity = 1 | 2 | 3 | 4;
export const SEVERITIES: Record<Severity, string> = { 1: 'critical', 2: 'high', 3: 'medium', 4: 'low' };
export const ALL_SEVERITIES: Severity[] = [1, 2, 3, 4];

/** Paths in a square of 18. The mark in the first one is there because a device is a square, too. */
export const SHAPES: Record<Severity, string> = { 1: 'M1 1h16v16H1z', 2: 'M9 .8L17.6 16.4H.4z', 3: 'M9 0l9 9-9 9-9-9z', 4: 'M9 1.2a7.8 7.8 0 100 15.6A7.8 7.8 0 009 1.2z' };
export const BANG = 'M7.8 4h2.4v6.2H7.8zM7.8 11.7h2.4v2.3H7.8z';

export interface Note {
  at: number;
  /** Empty: the rule. */
  by: string;
  text: string;
}

export interface Alarm {
  /** A device has at most one alarm of each rule. */
  key: string;
  device: string;
  module: string;
  rule: string;
  severity: Severity;
  text: string;
  advice: string;
  raised: number;
  cleared?: Note;
  acknowledged?: Note;
  shelvedUntil?: number;
  assignee: string;
  comments: Note[];
  /** What the rule did to the device: empty, `done`, `over budget`, `halted`, or why the device could not take it. */
  response: string;
  isEscalated: boolean;
  /** Of the alarm of a group, whose name is in `device`: the first devices that it stands for, and how many there are. */
  devices: string[];
  deviceCount: number;
}

/** Filled: nobody has it. Outline: somebody has it. Dashed: it ended before anybody had it. */
export type State = 'new' | 'had' | 'back';

export const keyOf = (device: string, module: string, rule: string): string => `${device}/${module}/${rule}`;

export const stateOf = ({ acknowledged, cleared }: Alarm): State => (acknowledged || cleared?.by ? 'had' : cleared ? 'back' : 'new');

export const isShelved = ({ shelvedUntil }: Alarm, now: number): boolean => (shelvedUntil ?? 0) > now;

/** Whether somebody has to look at it now. */
export const isWaiting = (alarm: Alarm, now: number): boolean => !alarm.cleared && !alarm.acknowledged && !isShelved(alarm, now);

/** What is wrong, in the words of the rule, or else its name. */
export const title = ({ text, rule }: Pick<Alarm, 'text' | 'rule'>): string => capital(text || rule.replace(/[-_.]+/g, ' '));

/** What needs somebody most comes first, then what is newest. */
export const byUrgency = (one: Alarm, other: Alarm): number => one.severity - other.severity || other.raised - one.raised;

export const address = ({ device, module, rule }: Pick<Alarm, 'device' | 'module' | 'rule'>): string =>
  `/alarms/${encodeURIComponent(device)}/${encodeURIComponent(rule)}${module && `?module=${encodeURIComponent(module)}`}`;

/** Alarms of one rule together, in their order: most likely they have one cause. */
export function byRule(alarms: Alarm[]): Alarm[][] {
  const found = new Map<string, Alarm[]>();
  for (const alarm of alarms) {
    const others = found.get(alarm.rule);
    if (others) others.push(alarm);
    else found.set(alarm.rule, [alarm]);
  }
  return [...found.values()];
}

/** More alarms than this in ten minutes are a flood: one person can follow about one. */
export const FLOOD = 10;
export const came = (alarms: Alarm[], now: number): number => alarms.filter(({ raised }) => raised > now - 10 * MINUTE).length;

export function alarm(listed: Listed): Alarm {
  const { deviceId: device, moduleId: module, rule, text, advice, assignee, response } = listed;
  const note = (given: AlarmNote | undefined): Note | undefined => given && { at: ms(given.time) ?? 0, by: given.by, text: given.text };
  return {
    key: keyOf(device, module, rule), device, module, rule, text, advice, assignee, response,
    severity: severityOf(AlarmSeverity[listed.severity]), raised: ms(listed.raised) ?? 0,
    isEscalated: Boolean(listed.escalatedFrom), devices: listed.devices, deviceCount: Number(listed.deviceCount),
    cleared: note(listed.cleared), acknowledged: note(listed.acknowledged), shelvedUntil: ms(listed.shelvedUntil),
    comments: listed.comments.flatMap((comment) => note(comment) ?? []),
  };
}

export const severityOf = (name: string | undefined): Severity => ALL_SEVERITIES.find((each) => SEVERITIES[each] === name?.toLowerCase()) ?? 4;

/** What happened to an alarm, and how it was afterwards. */
export interface Step {
  key: string;
  at: number;
  /** Its `opType`, such as `raiseAlarm`. */
  kind: string;
  alarm: Alarm;
}

/** An item of the stream with the source `alarms`. */
export function step(message: Message): Step {
  const { key, at, kind, document } = entry(message);
  const text = (name: string) => (typeof document[name] === 'string' ? document[name] : '');
  const time = (value: Json | undefined) => (typeof value === 'string' ? Date.parse(value) : 0);
  const note = (value: Json | undefined): Note | undefined => (isObject(value) ? { at: time(value.time), by: said(value, 'by'), text: said(value, 'text') } : undefined);
  const { deviceId: device, moduleId: module } = message, rule = text('rule');
  const { comments } = document;
  return {
    key, at, kind,
    alarm: {
      key: keyOf(device, module, rule), device, module, rule, text: text('text'), advice: text('advice'), assignee: text('assignee'), response: text('response'),
      severity: severityOf(text('severity')), raised: time(document.raisedTime),
      isEscalated: Boolean(document.escalatedFrom), devices: Array.isArray(document.devices) ? document.devices.map(String) : [], deviceCount: Number(document.deviceCount ?? 0),
      cleared: note(document.cleared), acknowledged: note(document.acknowledged), shelvedUntil: document.shelvedUntil ? time(document.shelvedUntil) : undefined,
      comments: Array.isArray(comments) ? comments.flatMap((comment) => note(comment) ?? []) : [],
    },
  };
}

const said = (document: Document, name: string): string => (typeof document[name] === 'string' ? document[name] : '');

/** When a device had alarms: from the items of its log, and what is known of those that are open. */
export function lane(steps: Step[], open: Alarm[], until: number): Mark[] {
  const lives = new Map<string, Alarm>();
  for (const { alarm } of [...steps, ...open.map((alarm) => ({ alarm }))]) lives.set(`${alarm.key} ${alarm.raised}`, alarm);
  return [...lives.values()].sort((a, b) => b.severity - a.severity).map(({ raised, cleared, severity }) => ({ from: raised, until: cleared?.at ?? until, severity }));
}
