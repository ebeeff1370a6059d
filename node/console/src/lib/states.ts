// Texts and booleans over time. A state lasts until the next reading.

/** The texts or booleans of one bucket, as JSON. */
export interface StateBucket {
  start: number;
  count: number;
  first: string;
  last: string;
  /** It is known to have had several states. */
  isMixed: boolean;
}

export interface Spell {
  from: number;
  until: number;
  /** Absent: the state changed within a step. */
  state?: string;
  /** No later reading confirms it. */
  isAssumed?: boolean;
}

/** A reading as a state: `true`, or a text without its quotes. */
export const stateName = (json: string): string => (json.startsWith('"') ? (JSON.parse(json) as string) || json : json);

/** `before`: the last state before the buckets, if it is known. */
export function spells(buckets: StateBucket[], every: number, from: number, until: number, before?: string): Spell[] {
  const found: Spell[] = [];
  const add = (begin: number, end: number, state?: string, isAssumed = false) => {
    const [start, stop, last] = [Math.max(begin, from), Math.min(end, until), found.at(-1)];
    if (stop <= start) return;
    if (last && last.state === state && !isAssumed) last.until = stop;
    else found.push({ from: start, until: stop, state, isAssumed });
  };
  let [at, held] = [from, before];
  for (const { start, last, isMixed } of buckets) {
    if (held !== undefined) add(at, start, held);
    add(start, start + every, isMixed ? undefined : last);
    [at, held] = [start + every, last];
  }
  if (held !== undefined) add(at, until, held, true);
  return found;
}

/** The buckets with one more reading, which is the newest. */
export function withState(buckets: StateBucket[], start: number, value: string): StateBucket[] {
  const last = buckets.at(-1);
  if (!last || start > last.start) return [...buckets, { start, count: 1, first: value, last: value, isMixed: false }];
  if (start < last.start) return buckets;
  return [
    ...buckets.slice(0, -1),
    { ...last, count: last.count + 1, last: value, isMixed: last.isMixed || value !== last.last },
  ];
}
