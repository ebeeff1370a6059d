// Calls about many devices, which no stream keeps current. The widgets of a tab share a rota, so their number does not raise the load:
// one call runs at a time, at most two a second are repeated, and none while the tab is hidden or shows the past.
import { loaded, type Loaded } from '../lib/loaded.svelte';
import { range, SECOND } from '../lib/time.svelte';

const TICK = SECOND / 2;
/** After a slow call, its widget waits this many times as long. */
const REST = 4;

/**
 * Makes a rota. Its function is like `loaded`, but the call waits for its turn, and is repeated after `pause` ms. `prepare` reads what
 * the call depends on, and returns the call.
 */
export function rota() {
  /** When each widget wants to ask again. */
  const due = new Map<Loaded<unknown>, number>();
  let queue: Promise<unknown> = Promise.resolve(),
    waiting = 0;

  setInterval(() => {
    const [[widget, at] = []] = [...due].sort(([, a], [, b]) => a - b);
    if (!waiting && !document.hidden && range.isLive && (at ?? Infinity) <= performance.now()) widget?.again();
  }, TICK);

  return function polled<T>(
    prepare: (signal: AbortSignal) => (() => Promise<T>) | undefined,
    pause: () => number,
  ): Loaded<T> {
    const widget: Loaded<T> = loaded((signal) => {
      const call = prepare(signal),
        least = pause();
      signal.addEventListener('abort', () => due.delete(widget));
      if (!call) return undefined;
      waiting++;
      const answer = queue.then(async () => {
        const begun = performance.now();
        try {
          signal.throwIfAborted();
          return await call();
        } finally {
          waiting--;
          if (!signal.aborted) due.set(widget, performance.now() + Math.max(least, REST * (performance.now() - begun)));
        }
      });
      queue = answer.catch(() => undefined);
      return answer;
    });
    return widget;
  };
}

export const polled = rota();
