// How much the whole hub received over time.
import { hub } from './hub.svelte';
import type { Bucket } from './series.svelte';
import { session } from './session.svelte';
import { ms, SECOND, stamp } from './time.svelte';

export interface Counts {
  start: number;
  every: number;
  counts: number[];
}

/** Messages and events in buckets of this length. The hub cannot count them for a scope, so there are no buckets then. */
export async function counts(from: number, until: number, every: number, signal: AbortSignal): Promise<Counts> {
  if (session.scope) return { start: from, every, counts: [] };
  const request = { from: stamp(from), until: stamp(until), every: { seconds: BigInt(every / SECOND), nanos: 0 } };
  const answer = await hub.views.countMessages(request, { signal });
  return { start: ms(answer.start) ?? from, every, counts: answer.counts.map(Number) };
}

/** The same as a rate for each second, without the bucket that is not complete yet. */
export function rates({ start, every, counts }: Counts, now: number): Bucket[] {
  const rate = (count: number) => count / (every / SECOND);
  return counts
    .map((count, i) => ({
      start: start + i * every,
      count: 1,
      mean: rate(count),
      least: rate(count),
      greatest: rate(count),
      last: rate(count),
    }))
    .filter((bucket) => bucket.start + every <= now);
}
