// What the Overview knows: exact counts for any size of fleet, and each device by itself while they are few enough to draw.
import { untrack } from 'svelte';

import type { ClusterStatus } from '../gen/drover/admin/v1/cluster_pb';
import { DeviceEventKind } from '../gen/drover/admin/v1/devices_pb';
import { census, DRAWN_MAX, offlineRows, type Census } from './census';
import { isConnectionless, NEVER, type Row } from './fleet';
import { hub } from './hub.svelte';
import { live } from './live.svelte';
import { loaded } from './loaded.svelte';
import { modelOf } from './model';
import { mainOf, numeral } from './readings';
import { session } from './session.svelte';
import { clock, MINUTE, range, SECOND } from './time.svelte';
import { counts } from './volume.svelte';
import type { Watched } from './watched.svelte';

const TRENDS = 4;
/** Between two counts of the fleet is at least this pause, and so many times what the last one took. */
const PAUSE = 0.3 * SECOND,
  PAUSE_FACTOR = 4;
const RATE_STEP = 10 * SECOND;

/** The main reading of some devices, until somebody chooses what to watch. */
async function chooseTrends(rows: Row[], signal: AbortSignal): Promise<Watched[]> {
  const active = rows.filter((row) => row.wasConnected || isConnectionless(row));
  const apart = active
    .filter((_, i) => i % Math.max(1, Math.floor(active.length / (2 * TRENDS))) === 0)
    .slice(0, 2 * TRENDS);
  const found = await Promise.all(
    apart.map(async ({ deviceId, tags }) => {
      const [{ readings }, model] = await Promise.all([
        hub.readings.getNewestReadings({ deviceId }, { signal }),
        modelOf(deviceId, JSON.stringify(tags)),
      ]);
      const first = mainOf(
        readings.filter(({ value }) => numeral(value)),
        model?.main,
      );
      return first && { device: deviceId, name: first.name };
    }),
  );
  const all = found.filter((each) => each !== undefined);
  // Different things say more than the same thing four times.
  const firsts = all.filter(({ name }, i) => all.findIndex((other) => other.name === name) === i);
  return [...firsts, ...all.filter((each) => !firsts.includes(each))].slice(0, TRENDS);
}

export class Overview {
  status = $state.raw<ClusterStatus>();
  #census = loaded((signal) => this.#count(signal));
  #counted = $derived(this.#census.value?.at === range.at ? this.#census.value : undefined);
  /** Of a large fleet. They follow the counts. */
  #offline = loaded(async (signal) => {
    const { at, per = 1, offline = 0 } = this.#counted ?? {};
    return { at, rows: per > 1 && offline ? await offlineRows(signal) : [] };
  });
  #withOffline = $derived.by(() => {
    const counted = this.#counted,
      { at, rows = [] } = this.#offline.value ?? {};
    return counted && rows.length && at === counted.at
      ? { ...counted, rows: [...new Map([...rows, ...counted.rows].map((row) => [row.deviceId, row])).values()] }
      : counted;
  });
  #isLarge = $derived((this.census?.total ?? 0) > DRAWN_MAX);
  /** The first message of a device without a connection has no event. */
  #unheard = $derived(
    new Set(this.census?.rows.filter((row) => row.lastActivityTime === NEVER).map((row) => row.deviceId)),
  );
  #isChosen = $state(false);
  #trends = loaded((signal) => (this.census && !this.#isChosen ? chooseTrends(this.census.rows, signal) : undefined));
  /** A minute after the last news the rate is zero, and is not asked for again. A large fleet always has news. */
  #heard = $state(clock.read());
  #rateUntil = $derived(
    Math.floor(
      (range.at || Math.min(clock.now, this.#isLarge ? Infinity : this.#heard + MINUTE + RATE_STEP)) / RATE_STEP,
    ) * RATE_STEP,
  );
  #rate = loaded(async (signal) => {
    const received = await counts(this.#rateUntil - MINUTE, this.#rateUntil, RATE_STEP, signal);
    return received.counts.reduce((sum, one) => sum + one, 0) / (MINUTE / SECOND);
  });
  /** When the fleet may be counted again. */
  #restsUntil = 0;
  #planned: ReturnType<typeof setTimeout> | undefined;

  constructor() {
    $effect(() =>
      range.at
        ? undefined
        : live.follow(
            { cluster: !session.scope && !session.isViewer, devices: {}, senders: !this.#isLarge },
            ({ cluster, events, senders }) => {
              if (cluster) this.status = cluster;
              if (events.length || senders.length) this.#heard = clock.now;
              if (events.some(({ kind }) => kind !== DeviceEventKind.TWIN_CHANGED)) this.changed();
              if (senders.some((id) => this.#unheard.has(id))) this.changed();
            },
          ),
    );
    $effect(() => {
      // Changes from before the stream began do not come by it.
      if (live.began && !range.at) untrack(() => this.changed());
    });
    $effect(() => {
      if (this.#trends.value?.length === TRENDS) this.#isChosen = true;
    });
    $effect(() => () => clearTimeout(this.#planned));
  }

  /** Never that of another time than the chosen one. */
  get census(): Census | undefined {
    return this.#withOffline;
  }
  get error(): unknown {
    return this.#census.error ?? this.#offline.error;
  }
  get trends(): Watched[] | undefined {
    return this.#trends.value;
  }
  /** Messages and events a second, over the last minute. */
  get rate(): number | undefined {
    return this.#rate.value;
  }

  /** Devices have changed. Changes of many of them lead to one new count. */
  changed(): void {
    this.#planned ??= setTimeout(() => {
      this.#planned = undefined;
      if (performance.now() < this.#restsUntil) this.changed();
      else this.#census.again();
    }, PAUSE);
  }

  async #count(signal: AbortSignal): Promise<Census> {
    const begun = performance.now();
    this.#restsUntil = Infinity;
    try {
      return await census(signal);
    } finally {
      if (!signal.aborted) this.#restsUntil = performance.now() + PAUSE_FACTOR * (performance.now() - begun);
    }
  }
}
