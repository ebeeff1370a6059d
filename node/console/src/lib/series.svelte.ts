// The readings of one name, in buckets by their own time. The node makes the buckets. Newer readings are added here, so that a live
// chart asks only once. It asks again when a backlog fills in the past.
import { untrack } from 'svelte';

import type { Bucket as Summary } from '../gen/drover/admin/v1/readings_pb';
import { hub } from './hub.svelte';
import { live, type Sender } from './live.svelte';
import { loaded, type Loaded } from './loaded.svelte';
import type { Plain } from './plain';
import { numberOf, numeral } from './readings';
import { withState, type StateBucket } from './states';
import { clock, HOUR, MINUTE, ms, range, SECOND, stamp, step, time, type Times } from './time.svelte';

/** A bucket that has numbers. */
export interface Bucket extends Required<Omit<Plain<Summary>, 'first' | 'last' | 'heldMs' | 'incomplete' | 'reason'>> {
  /** Only for a step reading: how long it had a number. */
  heldMs?: number;
  first?: number;
  /** The newest value. */
  last: number;
}

export interface Source extends Sender {
  name: string;
  /** The hub also computes its increase. */
  isCounter?: boolean;
}

export interface Increase {
  value: number;
  isIncomplete: boolean;
}

/** A bucket that lacks readings. It may have none left. */
export interface Lack {
  start: number;
  reason: string;
}

export const lacksOf = (buckets: Pick<Summary, 'start' | 'reason'>[]): Lack[] =>
  buckets.flatMap(({ start, reason }) => (reason ? [{ start: ms(start) ?? 0, reason }] : []));

/** The note under a chart. Empty if nothing is missing. */
export function lacking(lacks: Lack[]): string {
  const reasons = [...new Set(lacks.map(({ reason }) => reason))];
  return lacks[0] ? `Incomplete, first at ${time(lacks[0].start)}: ${reasons.join('; ')}` : '';
}

interface Course {
  lacks: Lack[];
  /** Not empty, oldest first. */
  buckets: Bucket[];
  /** Those that begin and end with a text or a boolean. */
  states: StateBucket[];
  /** Booleans do not count. */
  hasNumbers: boolean;
  every: number;
  /** Retention has removed the messages before this time. */
  keptFrom?: number;
  /** Only for a step reading: until when its last value holds. */
  heldUntil?: number;
  increase?: Increase;
}

type Point = [at: number, json: string];

/** The hub accepts the times of a clock that is this far ahead. */
const AHEAD = 5 * MINUTE;
const BUCKETS_MAX = 3_000,
  FRESH_MAX = 2_000;

export async function course(
  source: Source,
  from: number,
  until: number,
  every: number,
  signal?: AbortSignal,
): Promise<Course> {
  const request = {
    deviceId: source.device,
    moduleId: source.module ?? '',
    name: source.name,
    from: stamp(from),
    until: stamp(until),
    every: { seconds: BigInt(every / SECOND), nanos: 0 },
    withIncrease: source.isCounter ?? false,
  };
  const answer = await hub.readings.summarizeReadings(request, { signal }),
    keptFrom = ms(answer.messagesKeptFrom),
    heldUntil = ms(answer.heldUntil),
    { increase: value, incompleteDevices } = answer.increase ?? {},
    increase = value === undefined ? undefined : { value, isIncomplete: Boolean(incompleteDevices) };
  const buckets = answer.buckets
    .filter(({ mean }) => mean !== undefined)
    .map(({ start, count, mean = 0, least = mean, greatest = mean, first, last, heldMs }) => ({
      start: ms(start) ?? 0,
      heldMs: heldMs === undefined ? undefined : Number(heldMs),
      count: Number(count),
      mean,
      least,
      greatest,
      first: numberOf(first),
      last: numberOf(last) ?? mean,
    }));
  const filled = answer.buckets.filter(({ last }) => last);
  const states = filled
    .filter(({ first, last }) => !numeral(first) && !numeral(last))
    .map(({ start, count, first, last, least, greatest }) => ({
      start: ms(start) ?? 0,
      count: Number(count),
      first,
      last,
      isMixed: first !== last || least !== greatest,
    }));
  // Hourly rollups outlive the messages.
  return !filled.length && keptFrom && every < HOUR && until - from > HOUR
    ? await course(source, from, until, HOUR, signal)
    : {
        buckets,
        lacks: lacksOf(answer.buckets),
        states,
        hasNumbers: states.length < filled.length,
        every,
        keptFrom,
        heldUntil,
        increase,
      };
}

/** The buckets, and for a step reading those since the hub's answer. */
function extended({ buckets, every, heldUntil = 0 }: Course, times: Times): Bucket[] {
  const newest = buckets.at(-1);
  if (!newest || heldUntil <= newest.start || !times.isLive) return buckets;
  const { last } = newest,
    held = { count: 0, heldMs: every, mean: last, least: last, greatest: last, first: last, last },
    all = [...buckets];
  const from = Math.max(newest.start + every, Math.floor((times.end - times.span) / every) * every);
  for (let start = from; start < Math.min(heldUntil, times.end); start += every) all.push({ ...held, start });
  return all;
}

export class Series {
  #shown = $state.raw<Course>({ buckets: [], lacks: [], states: [], hasNumbers: false, every: SECOND });
  #loaded: Loaded<Course>;
  #times: () => Times;
  /** The newest readings since the buckets were asked for. The answer may be older. */
  #fresh: Point[] = [];
  #buckets = $derived.by(() => extended(this.#shown, this.#times()));

  /** `points`: how many buckets fit into the width of the chart. */
  constructor(source: () => Source | undefined, points: () => number, times: () => Times = () => range) {
    // The range of a live chart moves with the clock. What is new comes by the stream, so only a new length asks again.
    const span = $derived(times().span),
      end = $derived(times().isLive ? 0 : times().end),
      every = $derived(step(span, points()));
    this.#times = times;
    this.#loaded = loaded((signal) => {
      // What came before the stream began does not come by it.
      if (!end) void live.began;
      const of = source(),
        now = clock.read();
      this.#fresh = [];
      return of?.name ? course(of, (end || now) - span, end || now + AHEAD, every, signal) : undefined;
    });
    $effect(() => {
      const answer = this.#loaded.value;
      if (answer) untrack(() => this.#show(answer));
    });
  }

  get buckets(): Bucket[] {
    return this.#buckets;
  }
  get lacks(): Lack[] {
    return this.#shown.lacks;
  }
  get increase(): Increase | undefined {
    return this.#shown.increase;
  }
  get states(): StateBucket[] {
    return this.#shown.states;
  }
  get hasNumbers(): boolean {
    return this.#shown.hasNumbers;
  }
  get every(): number {
    return this.#shown.every;
  }
  get keptFrom(): number | undefined {
    return this.#shown.keptFrom;
  }
  get error(): unknown {
    return this.#loaded.error;
  }
  get isLoaded(): boolean {
    return this.#loaded.value !== undefined;
  }

  again(): void {
    this.#loaded.again();
  }

  /** Adds what the device sends from now on, until the returned function is called. */
  follow(source: Source): () => void {
    let newest: number | undefined;
    return live.readings(
      source,
      ({ readings }) => {
        const points = readings
          .flatMap(({ name, time, value }): Point[] => (name === source.name ? [[ms(time) ?? 0, value]] : []))
          .sort(([a], [b]) => a - b);
        const { isLive, end } = this.#times(),
          [[earliest] = [Infinity]] = points;
        // Only the hub can put a reading among those that it has summarized, and compute steps and increases.
        const present = isLive
          ? Math.max(newest ?? clock.read() - MINUTE, this.buckets.at(-1)?.start ?? 0, this.states.at(-1)?.start ?? 0)
          : end;
        const isStep = this.#shown.heldUntil !== undefined;
        if (earliest < (isLive && (isStep || source.isCounter) ? Infinity : present)) this.#loaded.soon();
        if (!isLive || !points.length || isStep) return;
        const newer = points.filter(([at]) => at >= present);
        newest = Math.max(newest ?? 0, ...points.map(([at]) => at));
        this.#fresh = [...this.#fresh, ...newer].slice(-FRESH_MAX);
        this.#add(newer);
      },
      () => this.#loaded.soon(),
    );
  }

  /** Shows an answer, with the readings that have overtaken it. */
  #show(answer: Course): void {
    const last = answer.buckets.at(-1),
      state = answer.states.at(-1),
      end = Math.max(last?.start ?? -Infinity, state?.start ?? -Infinity) + answer.every;
    const within = this.#fresh
      .filter(([at]) => at < end)
      .slice(-1)
      .filter(([, json]) => json !== state?.last && (numberOf(json) ?? NaN) !== last?.last);
    this.#shown = answer;
    this.#add([...within, ...this.#fresh.filter(([at]) => at >= end)]);
  }

  #add(points: Point[]): void {
    if (!points.length) return;
    const { every } = this,
      buckets = this.buckets.slice(-BUCKETS_MAX);
    let { states, hasNumbers } = this;
    for (const [at, json] of points) {
      const start = Math.floor(at / every) * every,
        last = buckets.at(-1),
        value = numberOf(json);
      if (numeral(json)) hasNumbers = true;
      else states = withState(states.slice(-BUCKETS_MAX), start, json);
      if (value === undefined) continue;
      if (!last || start > last.start)
        buckets.push({ start, count: 1, mean: value, least: value, greatest: value, first: value, last: value });
      else if (start === last.start) {
        const count = last.count + 1,
          mean = last.mean + (value / count - last.mean / count);
        buckets[buckets.length - 1] = {
          ...last,
          count,
          mean,
          least: Math.min(last.least, value),
          greatest: Math.max(last.greatest, value),
          last: value,
        };
      }
    }
    this.#shown = { ...this.#shown, buckets, states, hasNumbers };
  }
}

/** Whether a reading is shown as states. `newest`: its latest value, which decides if the range has none. */
export const hasStates = ({ states, hasNumbers }: Series, newest: string | undefined): boolean =>
  !hasNumbers && (states.length > 0 || (newest !== undefined && !numeral(newest)));
