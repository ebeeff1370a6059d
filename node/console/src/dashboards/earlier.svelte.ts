// A reading as it was some time ago, moved onto the range of the page.
import { spoken } from '../lib/condition';
import { loaded } from '../lib/loaded.svelte';
import { course, type Source } from '../lib/series.svelte';
import { parseDuration, range, step } from '../lib/time.svelte';

/** `7 days earlier`. */
export const earlierBy = (period: string): string => `${spoken(period)} earlier`;

/** A live chart reads this many buckets ahead, so that it seldom asks again. */
const AHEAD = 60;

/** `points`: how many buckets fit into the width of the chart. */
export function earlier(source: Source, period: string, points: () => number) {
  const shift = parseDuration(period);
  const span = $derived(range.span),
    every = $derived(step(span, points())),
    block = $derived(AHEAD * every);
  const begin = $derived(range.at || Math.floor(range.end / block) * block),
    end = $derived(range.at || begin + block);
  const found = loaded((signal) => course(source, Math.max(0, begin - span - shift), end - shift, every, signal));
  const last = $derived(range.at || Math.floor(range.end / every) * every);
  const line = $derived({
    label: earlierBy(period),
    every: found.value?.every ?? every,
    buckets: (found.value?.buckets ?? [])
      .map((bucket) => ({ ...bucket, start: bucket.start + shift }))
      .filter(({ start }) => start <= last),
  });
  return {
    get line() {
      return line;
    },
    get error() {
      return found.error;
    },
  };
}
