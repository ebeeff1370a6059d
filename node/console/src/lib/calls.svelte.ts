// Commands of the whole hub, from its streams: each was queued once and ended once. Commands that were sent to many devices together are
// one call, because their ids begin with the same name.
import { DeviceEventKind } from '../gen/drover/admin/v1/devices_pb';
import { entry, queuedName, type Entry } from './events';
import { live } from './live.svelte';
import { loaded } from './loaded.svelte';
import { Streams } from './streams.svelte';
import { clock, range, SECOND } from './time.svelte';

export interface Sent {
  id: string;
  device: string;
  module: string;
  at: number;
  name: string;
  ended?: { at: number; how: string };
}

export interface Call {
  id: string;
  name: string;
  at: number;
  commands: Sent[];
  completed: number;
  failed: number;
  waiting: number;
}

/** Ids of commands that the console has sent together: `b-k3x9q2.17`. */
const TOGETHER = /^(b-[a-z0-9]+)\.\d+$/;
const LIMIT = 2_000,
  PATIENCE = 6 * SECOND,
  SETTLE = 0.5 * SECOND;

export const newCall = (): string =>
  `b-${Math.floor(clock.read()).toString(36)}${Math.floor(Math.random() * 1_296).toString(36)}`;

export class Calls {
  #entries = $state.raw<Entry[]>([]);
  isWhole = $state(true);
  #news = $state(0);
  #streams = new Streams();
  #range = '';
  #settling: ReturnType<typeof setTimeout> | undefined;
  #asked = loaded(async (signal) => {
    (void this.#news, void live.began);
    const { isLive, span } = range,
      until = isLive ? clock.read() : range.end,
      asked = `${isLive ? '' : until} ${span}`;
    if (asked !== this.#range) [this.#range, this.#streams, this.#entries] = [asked, new Streams(), []];
    const reading = {
      sources: ['commands'],
      from: until - span,
      until: isLive ? Infinity : until,
      limit: LIMIT,
      patience: PATIENCE,
    };
    const { messages, isWhole } = await this.#streams.read(reading, signal);
    this.isWhole = isWhole;
    const known = new Set(this.#entries.map(({ key }) => key));
    this.#entries = [...this.#entries, ...messages.map(entry).filter(({ key }) => !known.has(key))];
    return true;
  });

  constructor() {
    const { COMMAND_QUEUED, COMMAND_ENDED } = DeviceEventKind;
    $effect(() =>
      live.follow({ devices: {} }, ({ events }) => {
        if (!events.some(({ kind }) => kind === COMMAND_QUEUED || kind === COMMAND_ENDED)) return;
        this.#settling ??= setTimeout(() => ((this.#settling = undefined), this.#news++), SETTLE);
      }),
    );
  }

  get isRead(): boolean {
    return this.#asked.value === true;
  }
  get error(): unknown {
    return this.#asked.error;
  }

  /** Newest first. */
  get all(): Call[] {
    const sent = new Map<string, Sent>();
    for (const { kind, at, document, message } of [...this.#entries].sort((a, b) => a.at - b.at)) {
      const id = String(document.commandId),
        key = `${message.deviceId}/${message.moduleId}/${id}`,
        known = sent.get(key);
      if (kind === 'queueCommand')
        sent.set(key, {
          id,
          device: message.deviceId,
          module: message.moduleId,
          at,
          name: queuedName(document),
          ended: known?.ended,
        });
      else if (known) known.ended = { at, how: String(document.statusCode) };
    }
    const calls = new Map<string, Sent[]>();
    for (const [key, command] of sent) {
      const call = TOGETHER.exec(command.id)?.[1] ?? key;
      calls.set(call, [...(calls.get(call) ?? []), command]);
    }
    return [...calls].map(([id, commands]) => summary(id, commands)).sort((a, b) => b.at - a.at);
  }
}

function summary(id: string, commands: Sent[]): Call {
  const completed = commands.filter(({ ended }) => ended?.how === 'Success').length,
    waiting = commands.filter(({ ended }) => !ended).length;
  const [first] = commands;
  return {
    id,
    name: first?.name ?? '',
    at: first?.at ?? 0,
    commands,
    completed,
    waiting,
    failed: commands.length - completed - waiting,
  };
}
