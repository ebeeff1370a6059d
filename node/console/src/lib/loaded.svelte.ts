// Data that a page has asked for. What was there before stays until the new is here.
import { Code } from '@connectrpc/connect';

import { codeOf } from './hub.svelte';
import { live } from './live.svelte';
import { clock, SECOND } from './time.svelte';

/** These pass by themselves, such as while a shard elects a leader. */
const PASSING = [Code.Unavailable, Code.DeadlineExceeded];
const PAUSE = 3 * SECOND,
  SOON = 2 * SECOND;

/** Calls `again` after a pause, if the error is one that passes. */
export function retry(error: unknown, signal: AbortSignal, again: () => unknown): void {
  if (PASSING.includes(codeOf(error))) setTimeout(() => signal.aborted || document.hidden || again(), PAUSE);
}

export class Loaded<T> {
  value = $state.raw<T>();
  error = $state.raw<unknown>();
  /** When `value` came. */
  at = $state(0);
  #again = $state(0);
  /** The call that has no answer yet. */
  #pending: AbortSignal | undefined;
  #planned: ReturnType<typeof setTimeout> | undefined;

  /** Asks at once, and again whenever something that `ask` reads has changed. `ask` returns nothing if there is nothing to ask. */
  constructor(ask: (signal: AbortSignal) => Promise<T> | undefined) {
    $effect(() => {
      void this.#again;
      void live.opened;
      const stop = new AbortController();
      const take = (value: T) => {
        if (stop.signal.aborted) return;
        [this.value, this.error, this.at] = [value, undefined, clock.read()];
      };
      const asked = ask(stop.signal);
      this.#pending = asked && stop.signal;
      asked
        ?.finally(() => stop.signal.aborted || (this.#pending = undefined))
        .then(take, (error: unknown) => {
          if (stop.signal.aborted) return;
          this.error = error;
          retry(error, stop.signal, () => this.again());
        });
      return () => stop.abort();
    });
  }

  again(): void {
    this.#again++;
  }

  /** Asks again in a moment. Many reasons lead to one call, and a slow call is not interrupted. */
  soon(): void {
    this.#planned ??= setTimeout(() => {
      this.#planned = undefined;
      if (this.#pending?.aborted === false) this.soon();
      else this.again();
    }, SOON);
  }
}

export const loaded = <T>(ask: (signal: AbortSignal) => Promise<T> | undefined): Loaded<T> => new Loaded(ask);
