// The one stream of a tab. Each page says what it shows; the stream carries just that.
//
// A hidden tab closes it. When it opens again, `opened` grows, and whatever was loaded before is loaded anew: so nothing that
// happened in between is missed.
import type { MessageInitShape } from '@bufbuild/protobuf';

import type { FollowRequestSchema, FollowResponse, SentReadings } from '../gen/drover/admin/v1/views_pb';
import { hub } from './hub.svelte';
import { session } from './session.svelte';
import { clock, SECOND } from './time.svelte';

type Wanted = MessageInitShape<typeof FollowRequestSchema>;

/** A device, or one of its modules. */
export interface Sender {
  device: string;
  module?: string;
}

/** The hub sends something every ten seconds. After this long without it, the connection is dead. */
const SILENCE_MAX = 25 * SECOND;
/** The hub refuses more. What is left out is not live, and shows how old it is. */
const FILTERS_MAX = 64;
const PAUSES = [0.3, 1, 2, 4, 8].map((pause) => pause * SECOND);

class Live {
  /** Since when there is no stream although one is wanted; 0 while there is one. */
  brokenSince = $state(0);
  /** How often the stream was opened again after a pause. */
  opened = $state(0);
  /** How often a stream has begun. What reads this loads again then, so that it misses nothing from before the stream. */
  began = $state(0);
  #wanted = new Map<symbol, { wants: Wanted; take: (news: FollowResponse) => void }>();
  #running: AbortController | undefined;
  #isPlanned = false;
  #asked = '';

  /** Follows what a part of the page shows, until the returned function is called. */
  follow(wants: Wanted, take: (news: FollowResponse) => void): () => void {
    const key = Symbol();
    this.#wanted.set(key, { wants, take });
    this.restart();
    return () => {
      this.#wanted.delete(key);
      this.restart();
    };
  }

  /** Follows the readings of a sender. `lost` is called if the stream has left some out. */
  readings(
    { device: deviceId, module: moduleId = '' }: Sender,
    take: (sent: SentReadings) => void,
    lost: () => void,
  ): () => void {
    return this.follow({ readings: [{ deviceId, moduleId }] }, ({ readings, missed }) => {
      const sent = readings.find((each) => each.deviceId === deviceId && each.moduleId === moduleId);
      if (sent) take(sent);
      if (sent?.incomplete || missed) lost();
    });
  }

  /** Opens the stream that is wanted now. Changes of one moment lead to one new stream. */
  restart(): void {
    if (this.#isPlanned) return;
    this.#isPlanned = true;
    queueMicrotask(() => {
      this.#isPlanned = false;
      const isOff = document.hidden || !this.#wanted.size || !session.may('service-read');
      const asked = isOff ? '' : JSON.stringify(this.#request());
      if (asked === this.#asked) return;
      this.#asked = asked;
      this.#running?.abort();
      this.#running = undefined;
      if (isOff) return;
      this.#running = new AbortController();
      void this.#run(this.#running.signal);
    });
  }

  resume(): void {
    this.opened++;
    this.restart();
  }

  async #run(stopped: AbortSignal): Promise<void> {
    for (let failures = 0; !stopped.aborted; failures++) {
      const attempt = new AbortController();
      const stop = () => attempt.abort();
      let isFirst = true;
      stopped.addEventListener('abort', stop);
      let silence = setTimeout(stop, SILENCE_MAX);
      try {
        for await (const news of hub.views.follow(this.#request(), { signal: attempt.signal })) {
          clearTimeout(silence);
          silence = setTimeout(stop, SILENCE_MAX);
          if (this.brokenSince) this.opened++;
          if (isFirst) this.began++;
          isFirst = false;
          this.brokenSince = failures = 0;
          for (const { take } of this.#wanted.values()) take(news);
        }
      } catch {
        // The reason is seen where the page asks for its data; here only the pause counts.
      }
      clearTimeout(silence);
      stopped.removeEventListener('abort', stop);
      if (stopped.aborted) return;
      this.brokenSince ||= clock.read();
      await new Promise((done) => setTimeout(done, PAUSES[Math.min(failures, PAUSES.length - 1)]));
    }
  }

  /** Everything that the parts of the page want, as one request. */
  #request(): Wanted {
    const all = [...this.#wanted.values()].map(({ wants }) => wants);
    const filters = (kind: 'messages' | 'readings') => {
      const distinct = new Map(
        all.flatMap((wants) => wants[kind] ?? []).map((filter) => [JSON.stringify(filter), filter]),
      );
      // Sorted, so that the same filters in another order keep the stream.
      return [...distinct]
        .slice(0, FILTERS_MAX)
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .map(([, filter]) => filter);
    };
    return {
      messages: filters('messages'),
      readings: filters('readings'),
      senders: all.some(({ senders }) => senders),
      cluster: all.some(({ cluster }) => cluster),
      alarms: all.some(({ alarms }) => alarms),
      campaigns: all.some(({ campaigns }) => campaigns),
      query: all.find(({ query }) => query)?.query,
      devices: all
        .map(({ devices }) => devices)
        .reduce((one, other) => (one && other ? {} : (one ?? other)), undefined),
    };
  }
}

export const live = new Live();

document.addEventListener('visibilitychange', () => {
  if (document.hidden) live.restart();
  else live.resume();
});
