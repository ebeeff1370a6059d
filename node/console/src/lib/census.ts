// The fleet by area, for the Overview. A small one is read device by device; a large one is counted by the hub.

import { ask } from './ask';
import { groupings, isConnectionless, isOffline, OFFLINE, type Row } from './fleet';
import { segment, statement } from './query';
import { display } from './text';
import { range } from './time.svelte';

/** Above this, a square stands for several devices. */
export const DRAWN_MAX = 5_000;
/** The first page only has to tell which tag divides the fleet. */
const SAMPLE = 400,
  PAGE = 1_000;
/** The page waits no longer for the sample, in ms. */
const HEAD_START_MAX = 250;
const COLUMNS =
  'deviceId, connectionState, wasConnected, lastActivityTime, tags, cloudToDeviceMessageCount AS commands';

interface Counts {
  total: number;
  connected: number;
  offline: number;
  /** Devices that have sent, but never had a connection. The past does not know all of them. */
  connectionless: number;
  /** Commands that wait. The past does not know them. */
  commands: number;
}

export interface Area extends Counts {
  /** The value of the tag; empty for devices without it. */
  name: string;
}

export interface Census extends Counts {
  /** As `range.at`. */
  at: number;
  /** The tag that divides the devices best; empty if none does. */
  tag: string;
  areas: Area[];
  /** By their ids. Of a large fleet only a sample. */
  rows: Row[];
  /** How many devices a square stands for. */
  per: number;
}

type Counted = Row & { commands?: number };
type Group = Counted & { name?: unknown; statusReason?: string; wasActive?: boolean; n: number };

/** Squares that stand for several devices. */
const SOME_CONNECTED: Row = { deviceId: '', connectionState: 'Connected' },
  SOME_CONNECTIONLESS: Row = { deviceId: '', wasConnected: false, lastActivityTime: '' },
  NONE_CONNECTED: Row = { deviceId: '' };

export const areaOf = ({ tags }: Row, tag: string): string => display(tags?.[tag] ?? '');

/** A count that began before the page was built. */
let early: { at: number; result: Promise<Census> } | undefined;

/** Begins the first count, and returns when the hub has its long query. So the hub counts while the browser builds the page. */
export const headStart = (): Promise<void> =>
  new Promise((asked) => {
    early = { at: range.at, result: count(new AbortController().signal, () => setTimeout(asked)) };
    early.result.catch(() => asked());
    setTimeout(asked, HEAD_START_MAX);
  });

export function census(signal: AbortSignal): Promise<Census> {
  const { at } = range,
    begun = early?.at === at ? early.result : undefined;
  early = undefined;
  return begun ?? count(signal);
}

async function count(signal: AbortSignal, sampled?: () => void): Promise<Census> {
  const { at } = range;
  let page = await ask<Counted>(statement(COLUMNS, ''), signal, SAMPLE);
  const { rows } = page,
    tag = groupings(rows)[0] ?? '';
  sampled?.();
  const parts = page.nextPageToken ? await countAtHub(tag, signal) : rows.map((row) => countOne(row, tag));
  const all = sum(parts),
    isLarge = all.total > DRAWN_MAX;
  while (!isLarge && page.nextPageToken) {
    page = await ask<Counted>(statement(COLUMNS, ''), signal, PAGE, page.nextPageToken);
    rows.push(...page.rows);
  }
  const names = [...new Set(parts.map(({ name }) => name))].sort((a, b) => Number(!a) - Number(!b) || (a < b ? -1 : 1));
  return {
    ...all,
    at,
    tag,
    per: isLarge ? 25 * Math.ceil(all.total / (25 * DRAWN_MAX)) : 1,
    areas: names.map((name) => ({ ...sum(parts.filter((part) => part.name === name)), name })),
    rows: [...new Map(rows.map((row) => [row.deviceId, row])).values()].sort((a, b) =>
      a.deviceId < b.deviceId ? -1 : 1,
    ),
  };
}

const countOne = (row: Counted, tag: string): Area => ({
  name: areaOf(row, tag),
  total: 1,
  connected: Number(row.connectionState === 'Connected'),
  offline: Number(isOffline(row)),
  connectionless: Number(isConnectionless(row)),
  commands: row.commands ?? 0,
});

async function countAtHub(tag: string, signal: AbortSignal): Promise<Area[]> {
  // The past does not know `wasActive`. The tag `replacedBy` would make a group of each replaced device.
  const path = `tags.${segment(tag)}`,
    by = `connectionState, wasConnected, statusReason${range.at ? '' : ', wasActive'}`;
  const { rows } = await ask<Group>(
    statement(
      `${tag && `${path} AS name, `}${by}, COUNT() AS n, SUM(cloudToDeviceMessageCount) AS commands`,
      '',
      `GROUP BY ${tag && `${path}, `}${by}`,
    ),
    signal,
  );
  return rows.map(({ name = '', wasActive, n, commands = 0, ...row }) => ({
    name: display(name),
    total: n,
    connected: row.connectionState === 'Connected' ? n : 0,
    offline: isOffline(row) && row.statusReason !== 'replaced' ? n : 0,
    connectionless: wasActive && !row.wasConnected ? n : 0,
    commands,
  }));
}

/** A page of the offline devices of a large fleet. Finding them takes another scan, which the counts do not wait for. */
export const offlineRows = async (signal: AbortSignal): Promise<Row[]> =>
  (await ask(statement(COLUMNS, OFFLINE), signal, PAGE)).rows;

function sum(parts: Counts[]): Counts {
  const of = (key: keyof Counts) => parts.reduce((all, part) => all + part[key], 0);
  return {
    total: of('total'),
    connected: of('connected'),
    offline: of('offline'),
    connectionless: of('connectionless'),
    commands: of('commands'),
  };
}

/**
 * The squares of an area. In a large fleet the hash of its id gives a device its square, and the worst device decides how that looks.
 * `alarmed`: the devices with alarms, the most urgent first.
 */
export function squares({ rows, tag, per }: Census, area: Area, alarmed: Row[]): Row[] {
  const isHere = (row: Row) => areaOf(row, tag) === area.name;
  if (per === 1) return rows.filter(isHere);
  const all = Array.from({ length: Math.ceil(area.total / per) }, (_, i) =>
    i * per < area.connected
      ? SOME_CONNECTED
      : i * per < area.connected + area.connectionless
        ? SOME_CONNECTIONLESS
        : NONE_CONNECTED,
  );
  const hash = (id: string) =>
    [...id].reduce((sum, character) => Math.imul(sum ^ character.charCodeAt(0), 16_777_619) >>> 0, 2_166_136_261);
  for (const row of [...alarmed, ...rows.filter(isOffline)].filter(isHere).reverse())
    all[hash(row.deviceId) % all.length] = row;
  return all;
}
