// What a row of the list shows besides what the query says: the newest reading with its course, and whether the twin was taken. It is asked
// only for rows that can be seen, a few at a time.
import { untrack } from 'svelte';
import { SvelteMap } from 'svelte/reactivity';

import { hub } from './hub.svelte';
import { live } from './live.svelte';
import { modelOf } from './model';
import { excess, mainOf, meaningOf, named, numeral, valuesOf } from './readings';
import { course, type Bucket } from './series.svelte';
import { digits, number } from './text';
import { clock, range, SECOND, step } from './time.svelte';
import { notTaken, parse } from './twin';

export interface Glance {
  label: string;
  value: string;
  unit: string;
  course: Bucket[];
  notTaken: number;
}

const AT_ONCE = 3,
  KEPT = 1_000,
  FRESH = 10 * SECOND,
  POINTS = 48;

export class Glances {
  all = $state.raw(new Map<string, Partial<Glance> & { asked: number }>());
  /** When devices have sent something while their rows were seen. */
  heard = new SvelteMap<string, number>();
  #waiting: string[] = [];
  #asking = 0;
  #range = '';

  /** `seen`: the ids of the rows. One is asked for again only after its device has sent something. */
  constructor(seen: () => string[]) {
    $effect(() =>
      range.at
        ? undefined
        : live.follow({ senders: true }, ({ senders }) => {
            for (const id of seen()) if (senders.includes(id)) this.heard.set(id, clock.read());
          }),
    );
    $effect(() => {
      const ids = seen(),
        shown = `${range.at} ${range.span} ${live.opened}`,
        { now } = clock;
      untrack(() => this.#want(ids, shown, now));
    });
    $effect(() => () => (this.#waiting = []));
  }

  /** Other devices that wait are forgotten: they were scrolled away. */
  #want(ids: string[], shown: string, now: number): void {
    if (shown !== this.#range) [this.all, this.#range] = [new Map(), shown];
    this.#waiting = ids.filter((id) => {
      const asked = this.all.get(id)?.asked;
      return asked === undefined || ((this.heard.get(id) ?? 0) > asked && now - asked >= FRESH);
    });
    while (this.#asking < AT_ONCE && this.#waiting.length) void this.#next();
  }

  async #next(): Promise<void> {
    this.#asking++;
    for (let id = this.#waiting.shift(); id !== undefined; id = this.#waiting.shift()) {
      const shown = this.#range,
        asked = clock.read();
      this.#keep(id, this.all.get(id) ?? {}, asked);
      try {
        const found = await glance(id);
        if (shown === this.#range) this.#keep(id, found, asked);
      } catch {
        // The cell stays empty: the list itself says when no node answers.
      }
    }
    this.#asking--;
  }

  #keep(id: string, found: Partial<Glance>, asked: number): void {
    const kept = this.all.size > KEPT ? [...this.all].slice(-KEPT / 2) : this.all;
    this.all = new Map([...kept, [id, { ...found, asked }]]);
  }
}

async function glance(deviceId: string): Promise<Partial<Glance>> {
  const { moment: time } = range,
    until = range.at || clock.read(),
    from = until - range.span;
  const asked = time
    ? hub.past.getDeviceThen({ deviceId, time }).then(({ twin }) => twin)
    : hub.twins.getTwin({ deviceId });
  const [{ readings }, twin] = await Promise.all([hub.readings.getNewestReadings({ deviceId }), asked]);
  const behind = notTaken(parse(twin?.desired?.properties), parse(twin?.reported?.properties)).length;
  const model = readings.length ? await modelOf(deviceId, twin?.tags) : undefined;
  const first = mainOf(
    readings.filter(({ value }) => numeral(value)),
    model?.main,
  );
  if (!first) return { notTaken: behind };
  const { buckets } = await course({ device: deviceId, name: first.name }, from, until, step(until - from, POINTS));
  const meaning = meaningOf(first.name, valuesOf(readings), model?.meanings),
    { label, unit, decimals } = meaning;
  const values = [...buckets.map(({ last }) => last), ...(time ? [] : [Number(numeral(first.value))])],
    last = values.at(-1);
  return {
    label,
    value: last === undefined ? undefined : (named(String(last), meaning) ?? number(last, decimals ?? digits(values))),
    unit: excess(last, meaning) ? `${unit} (out of range)`.trim() : unit,
    course: buckets,
    notTaken: behind,
  };
}
