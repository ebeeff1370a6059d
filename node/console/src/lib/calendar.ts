// Days, weeks and months as ranges. Times are those of the wall clock, counted like UTC. A week begins on Monday.

/** Each with its unit, and how many units it lies back. */
const PERIODS = new Map<string, ['day' | 'week' | 'month', number]>([
  ['today', ['day', 0]],
  ['yesterday', ['day', 1]],
  ['this-week', ['week', 0]],
  ['last-week', ['week', 1]],
  ['this-month', ['month', 0]],
  ['last-month', ['month', 1]],
]);

export const isPeriod = (name: string): boolean => PERIODS.has(name);

/** The start of a period, and its end if that has passed. Empty for any other name. */
export function period(name: string, now: number): number[] {
  const [unit, back = 0] = PERIODS.get(name) ?? [],
    today = new Date(now),
    [year, month, day] = [today.getUTCFullYear(), today.getUTCMonth(), today.getUTCDate()];
  const start = (ago: number) =>
    unit === 'month'
      ? Date.UTC(year, month - ago)
      : Date.UTC(year, month, day - (unit === 'week' ? ((today.getUTCDay() + 6) % 7) + 7 * ago : ago));
  return unit ? (back ? [back, back - 1] : [0]).map(start) : [];
}
