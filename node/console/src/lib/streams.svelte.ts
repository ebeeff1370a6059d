// Reads the streams of all shards, from a time on, and goes on where it stopped.
import type { Message } from '../gen/drover/admin/v1/messages_pb';
import { hub } from './hub.svelte';
import { ms, stamp } from './time.svelte';

/** More shards than this are not read by a browser. */
export const SHARDS_MAX = 64;
/** Shards that are read at the same time: a browser has few connections to a node, and one of them is the live stream. */
const AT_ONCE = 3;

export interface Reading {
  sources: string[];
  from: number;
  until: number;
  /** The most items of one shard. */
  limit: number;
  /** What a reader of a rare source may take: it has to pass all other messages. */
  patience: number;
}

export class Streams {
  #next = new Map<number, bigint>();

  /** Everything since the last call. `isWhole`: whether nothing was left out. */
  async read(
    { sources, from, until, limit, patience }: Reading,
    signal: AbortSignal,
  ): Promise<{ messages: Message[]; isWhole: boolean }> {
    const { shardCount } = await hub.cluster.getHub({}, { signal });
    const shards = [...Array(Math.min(shardCount, SHARDS_MAX)).keys()];
    const deadline = performance.now() + patience,
      messages: Message[] = [];
    // Positions move only when the caller gets the messages: a read that is aborted loses none.
    const next = new Map(this.#next);
    let isWhole = true;
    const readShard = async (shard: number) => {
      const offset = next.get(shard);
      const start =
        offset === undefined
          ? ({ case: 'time', value: stamp(from) } as const)
          : ({ case: 'offset', value: offset } as const);
      let count = 0;
      for await (const page of hub.messages.readStream({ shard, from: start, sources }, { signal })) {
        next.set(shard, page.nextOffset);
        const wanted = page.messages.filter(({ enqueued }) => (ms(enqueued) ?? 0) <= until);
        messages.push(...wanted);
        count += wanted.length;
        if (wanted.length < page.messages.length) break;
        if (count >= limit || performance.now() > deadline) {
          isWhole = false;
          break;
        }
      }
    };
    const waiting = [...shards];
    const work = async () => {
      for (let shard = waiting.shift(); shard !== undefined; shard = waiting.shift()) await readShard(shard);
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
    signal.throwIfAborted();
    this.#next = next;
    return { messages, isWhole };
  }
}
