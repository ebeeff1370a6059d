// Data that a page has asked for. What was there before stays until the new is here.
import { Code } from '@connectrpc/connect';
import { untrack } from 'svelte';

import { codeOf } from './hub.svelte';
import { live } from './live.svelte';
import { short } from './text';
import { clock, range, SECOND } from './time.svelte';

/** These pass by themselves, such as while a shard elects a leader. */
const PASSING = [Code.Unavailable, Code.DeadlineExceeded];
const PAUSE = 3 * SECOND,
  SOON = 2 * SECOND;

/** Calls `again` after a pause, if the error is one that passes. */
export function retry(error: unknown, signal: AbortSignal, again: () => unknown): void {
  if (PASSING.includes(codeOf(error))) setTimeout(() => signal.aborted || document.hidden || again(), PAUSE);
}

/** The headline of a page that lacks its subject. It is empty until there is an error. */
export function whyAbsent(error: unknown, kind: string, name: string): string {
  if (!error) return '';
  const shown = short(name, 64);
  return codeOf(error) === Code.NotFound ? `There is no ${kind} ${shown}.` : `${shown} could not be loaded.`;
}

/**
 * Whether the page waits for data that it does not have yet: a first answer, or one for another time range. A refresh does not count.
 * Meanwhile the page must not say that there is none. `parts/None.svelte` and the charts follow this.
 */
class Loading {
  isOn = $state(false);
  #calls = new Set<AbortSignal>();

  /** Counts a call until it has ended or is aborted. */
  during(call: Promise<unknown>, signal: AbortSignal): void {
    const end = () => {
      this.#calls.delete(signal);
      this.isOn = this.#calls.size > 0;
    };
    this.#calls.add(signal);
    this.isOn = true;
    signal.addEventListener('abort', () => queueMicrotask(end));
    call.then(end, end);
  }
}

export const loading = new Loading();

export class Loaded<T> {
  value = $state.raw<T>();
  error = $state.raw<unknown>();
  /** When `value` came. */
  at = $state(0);
  #again = $state(0);
  /** The call that has no answer yet. */
  #pending: AbortSignal | undefined;
  /** The time range that was shown at the last answer or error. */
  #answeredFor = '';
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
      const times = untrack(() => `${range.span} ${range.at}`);
      const ended = asked
        ?.finally(() => stop.signal.aborted || ([this.#pending, this.#answeredFor] = [undefined, times]))
        .then(take, (error: unknown) => {
          if (stop.signal.aborted) return;
          this.error = error;
          retry(error, stop.signal, () => this.again());
        });
      if (ended && times !== this.#answeredFor) loading.during(ended, stop.signal);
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
