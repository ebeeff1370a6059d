// Campaigns, as their pages show them. A list is read once; the stream then brings each campaign that changes.
import { SvelteMap } from 'svelte/reactivity';

import type { Definition } from '../gen/drover/admin/v1/definitions_pb';
import { live } from './live.svelte';
import { loaded, type Loaded } from './loaded.svelte';
import { SECOND } from './time.svelte';
import { versionOf } from './update';

/** Numbers of devices. All but `soaked` exclude each other. */
export type Actions = Record<
  'waiting' | 'open' | 'succeeded' | 'soaked' | 'failed' | 'lost' | 'cancelled' | 'skipped',
  number
>;

export interface Share {
  affected: number;
  devices: number;
}

export interface Comparison {
  signal: string;
  updated: Share;
  others: Share;
  /** At 100 the campaign stops. */
  evidencePercent: number;
  sentence: string;
}

interface Document {
  firmware: string;
  devices: string;
  phases?: (string | number)[];
  soak?: string;
  window?: { from: string; to: string; zone?: string };
  maxDevices?: number;
  state: {
    status: string;
    summary: string;
    start: string;
    /** From 1; 0 while devices are selected. */
    phase: number;
    phaseStart: string;
    approved?: number;
    reason?: string;
    counts: {
      phases: Actions[];
      rollbacks: Actions;
      newcomers: number;
      current: number;
      incompatible: number;
      example?: string;
    };
    gate: Comparison[];
    log: { time: string; status: string; phase: number; text: string }[];
  };
}

/** The hub's defaults. */
export const PHASES = ['1%', '10%', '100%'],
  SOAK = '1h';
const NONE: Actions = { waiting: 0, open: 0, succeeded: 0, soaked: 0, failed: 0, lost: 0, cancelled: 0, skipped: 0 };

export const sum = (all: Actions[]): Actions =>
  Object.fromEntries(
    Object.keys(NONE).map((key) => [key, all.reduce((total, each) => total + each[key as keyof Actions], 0)]),
  ) as Actions;
export const failures = ({ failed, lost }: Actions): number => failed + lost;
export const offered = (actions: Actions): number =>
  actions.open + actions.succeeded + failures(actions) + actions.cancelled;
export const devices = (actions: Actions): number => offered(actions) + actions.waiting + actions.skipped;

function parse({ name, etag, document }: Definition) {
  const { state, ...plan } = JSON.parse(document) as Document;
  const phases = (plan.phases?.length ? plan.phases : PHASES).map((size, i) => ({
    size: String(size),
    actions: state.counts.phases[i] ?? NONE,
  }));
  return {
    ...state,
    name,
    etag,
    plan,
    phases,
    start: Date.parse(state.start),
    version: versionOf(plan.firmware),
    total: sum(state.counts.phases),
    hasEnded: ['completed', 'stopped', 'cancelled', 'rolled-back'].includes(state.status),
    isWithdrawing: ['stopping', 'cancelling', 'rolling-back'].includes(state.status),
  };
}

export type Campaign = ReturnType<typeof parse>;

export const address = (name: string): string => `/firmware/${encodeURIComponent(name)}`;

/** What a campaign does, to follow its name and `is` or `was`. */
export function doing({ status, phase, phases }: Campaign): string {
  if (status === 'running') return `in phase ${phase} of ${phases.length}`;
  return { selecting: 'selecting devices', continuing: 'updating new devices' }[status] ?? status.replace('-', ' ');
}

export class Campaigns {
  readonly read: Loaded<Definition[]>;
  #changed = new SvelteMap<string, Definition>();
  /** The newest first. A response and the stream may overtake each other, so the higher etag counts. */
  readonly all = $derived.by(() => {
    const known = [...(this.read.value ?? []), ...this.#changed.values()].sort(
      (a, b) => Number(a.etag) - Number(b.etag),
    );
    return [...new Map(known.map((each) => [each.name, each])).values()].map(parse).sort((a, b) => b.start - a.start);
  });

  constructor(read: (signal: AbortSignal) => Promise<Definition[]>) {
    this.read = loaded((signal) => (void live.began, read(signal)));
    $effect(() => live.follow({ campaigns: true }, ({ campaigns }) => campaigns.forEach((each) => this.take(each))));
  }

  take(definition: Definition | undefined): void {
    if (definition && Number(definition.etag) > Number(this.#changed.get(definition.name)?.etag ?? 0))
      this.#changed.set(definition.name, definition);
  }
}

/** Repeats a query over the fleet after `watched` has changed: at most every two seconds, and less often if the query is slow. */
export function requery(query: Loaded<{ took: number }>, watched: () => string): void {
  const now = $derived(watched()),
    isLoaded = $derived(query.value !== undefined);
  let seen = '',
    timer: ReturnType<typeof setTimeout> | undefined;
  $effect(() => {
    // Read first: the effect must keep depending on both.
    const [current, isReady] = [now, isLoaded];
    seen ||= current;
    if (current === seen || !isReady || timer) return;
    timer = setTimeout(
      () => {
        [seen, timer] = [now, undefined];
        query.again();
      },
      Math.max(2 * SECOND, 10 * (query.value?.took ?? 0)),
    );
  });
  $effect(() => () => clearTimeout(timer));
}
