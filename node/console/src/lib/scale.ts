// The vertical axis: round steps, and a range that keeps still while live.

const ROUND = [1, 2, 5, 10];
/** Charts stay within these magnitudes, so that differences and steps neither overflow nor round to zero. */
const LARGEST = 1e300,
  SMALLEST = 1e-300;
/** A relative difference below this is rounding noise, and is drawn as a flat line. */
const NOISE = 1e-12;

/** The nearest value that a chart can draw. */
export const drawable = (value: number): number => Math.max(-LARGEST, Math.min(LARGEST, value || 0));

/** The smallest round step of which at most `most` fit into a range. */
function roundStep(length: number, most: number): number {
  const least = length / Math.max(1, most),
    power = 10 ** Math.floor(Math.log10(least || 1));
  return (ROUND.find((each) => each * power >= least * 0.999) ?? 10) * power;
}

export type Scale = [low: number, high: number];

/**
 * A range that holds all values. The present one is kept while the values fill at least half of it, so that the axis of a live chart
 * does not move. `zero`: amounts begin at zero.
 */
export function fit(least: number, greatest: number, present: Scale | undefined, zero: boolean): Scale {
  const low = drawable(zero ? Math.min(0, least) : least),
    high = drawable(greatest);
  const length =
    [high - low, Math.abs(high) * 0.1].find((each) => each > Math.max(SMALLEST, Math.abs(high) * NOISE)) ?? 1;
  const isHeld = present && low >= present[0] && high <= present[1] && length >= (present[1] - present[0]) * 0.4;
  if (isHeld) return present;
  const step = roundStep(length * 1.1, 5);
  const bottom = zero && low === 0 ? 0 : Math.floor((low - length * 0.05) / step) * step;
  return [bottom, Math.ceil((high + length * 0.05) / step) * step];
}

/** The ends that somebody has fixed. */
export interface Axis {
  min?: number;
  max?: number;
}

/** As `fit`, with fixed ends. An axis that is too short to draw is fitted around them. */
export function fitWithin(
  { min, max }: Axis,
  least: number,
  greatest: number,
  present: Scale | undefined,
  zero: boolean,
): Scale {
  const within = (value: number) => Math.max(min ?? -Infinity, Math.min(max ?? Infinity, value));
  const fitted = fit(within(least), within(greatest), present, zero);
  if ((min ?? max) === undefined) return fitted;
  const [low, high] = [drawable(min ?? fitted[0]), drawable(max ?? fitted[1])];
  return high - low > Math.max(SMALLEST, Math.abs(high) * NOISE) ? [low, high] : fitted;
}

/** The grid lines that divide a scale into at most `most` steps, and the decimal places that their labels need. */
export function grid([low, high]: Scale, most: number): { values: number[]; places: number } {
  const step = roundStep(high - low, most),
    first = Math.ceil(low / step),
    last = Math.floor(high / step + 1e-6);
  return {
    values: Array.from({ length: last - first + 1 }, (_, i) => (first + i) * step),
    places: Math.max(0, -Math.floor(Math.log10(step) + 1e-9)),
  };
}
