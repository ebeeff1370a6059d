// How many devices run each version, now and over the range.
//
// A query about the past makes the hub read every device. So the history is a few samples, asked one after the other and once.
// While the range is live, each new count of the present becomes a further sample.
import { untrack } from 'svelte';

import { requery, type Campaigns } from './campaigns.svelte';
import { hub } from './hub.svelte';
import { loaded } from './loaded.svelte';
import { statement } from './query';
import { clock, range, stamp, step } from './time.svelte';

export interface Sample {
  at: number;
  /** By version. Devices that report none are left out. */
  counts: Map<string, number>;
  /** Devices with a version, and all devices. */
  reporting: number;
  total: number;
  /** Milliseconds. */
  took: number;
}

const QUERY = statement('firmware.version AS name, COUNT() AS n', '', 'GROUP BY firmware.version');
/** For one history the hub reads about this many devices: 24 samples of 4,000 devices, but two of 50,000. */
const READS_MAX = 100_000,
  SAMPLES_MAX = 24,
  KEPT = 400;

/** The past does not change, so it outlives the page. */
let samples = $state.raw<Sample[]>([]);

/** `at`: 0 for the present. */
async function sample(at: number, signal: AbortSignal): Promise<Sample> {
  const begun = clock.read(),
    { rows } = await hub.queries.queryDevices({ query: QUERY, time: at ? stamp(at) : undefined }, { signal });
  const groups = rows.map((row) => JSON.parse(row) as { name?: string; n: number }).sort((a, b) => b.n - a.n);
  const counts = new Map(groups.flatMap(({ name, n }) => (name ? [[name, n] as const] : [])));
  const sum = (numbers: number[]) => numbers.reduce((a, b) => a + b, 0);
  const made = {
    at: at || begun,
    counts,
    reporting: sum([...counts.values()]),
    total: sum(groups.map(({ n }) => n)),
    took: clock.read() - begun,
  };
  samples = [...samples.slice(-KEPT), made];
  return made;
}

/** The times to sample, the newest first: round ones, and those at which campaigns decided something. */
function times(from: number, until: number, most: number, decisions: number[]): number[] {
  const ends = range.at ? [until, from] : [from],
    span = until - from;
  const notable = decisions
    .filter((at) => at > from && at < until)
    .sort((a, b) => b - a)
    .slice(0, (most - ends.length) / 2);
  const room = most - ends.length - notable.length,
    shortest = step(span, room),
    every = shortest * Math.ceil(span / shortest / room),
    round = [];
  for (let at = Math.floor(until / every) * every; room && at > from; at -= every) round.push(at);
  return [...ends, ...notable, ...round].sort((a, b) => b - a);
}

export class Versions {
  readonly now = loaded((signal) => sample(0, signal));
  readonly history;

  constructor(campaigns: Campaigns) {
    requery(this.now, () =>
      campaigns.read.value
        ? JSON.stringify(
            campaigns.all.map(({ counts, status }) => [
              status,
              counts.rollbacks.succeeded,
              counts.phases.map(({ succeeded }) => succeeded),
            ]),
          )
        : '',
    );
    const isReady = $derived(Boolean(this.now.value?.reporting && campaigns.read.value));
    this.history = loaded((signal) => {
      const { span, at } = range,
        until = at || clock.read();
      return isReady ? untrack(() => this.#fill(until - span, until, campaigns, signal)) : undefined;
    });
  }

  /** In the order of time. */
  get samples(): Sample[] {
    return samples.toSorted((a, b) => a.at - b.at);
  }

  async #fill(from: number, until: number, campaigns: Campaigns, signal: AbortSignal): Promise<void> {
    const most = Math.max(2, Math.min(SAMPLES_MAX, Math.floor(READS_MAX / (this.now.value?.total || 1))));
    const decisions = campaigns.all.flatMap(({ log }) => log.map(({ time }) => Date.parse(time)));
    for (const at of times(from, until, most, decisions)) {
      const known = samples.find((each) => Math.abs(each.at - at) < (until - from) / 500);
      // There is nothing to find before the first device.
      if (!(known ?? (await sample(at, signal))).total) return;
    }
  }
}

/** A share for sentences and tables. It is 0 % or 100 % only if that is exact. */
export function percent(part: number, all: number): string {
  const value = all ? (100 * part) / all : 0;
  if (value > 0 && value < 10) return `${Number(value.toPrecision(value < 1 ? 1 : 2))} %`;
  return `${part < all ? Math.min(99, Math.round(value)) : Math.round(value)} %`;
}
