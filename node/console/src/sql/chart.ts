// The rows of a statement as the points of a chart. The first column is the x axis, and each other column is a series.
import type { SqlColumn } from '../gen/drover/admin/v1/sql_pb';
import { cells, isNumeric } from './statement';

const SERIES_MAX = 4;

export interface Point {
  /** A number, the milliseconds of a time, or the index of a category. */
  x: number;
  /** The first cell. */
  text: string;
  values: (number | undefined)[];
}
export interface Chart {
  axis: 'time' | 'number' | 'category';
  names: string[];
  /** In the order of the axis. */
  points: Point[];
}

/** Returns a text that says what to change, if the rows make no chart. `moment` finds the moment of a time without a zone. */
export function chartOf(
  [first, ...series]: SqlColumn[],
  rows: string[],
  moment: (local: number) => number,
): Chart | string {
  if (!first || !series.length || series.length > SERIES_MAX)
    return `A chart needs a column for its x axis, and then 1 to ${SERIES_MAX} columns of numbers. Change the statement.`;
  const wrong = series.find((column) => !isNumeric(column));
  if (wrong)
    return `The column ${wrong.name} has the type ${wrong.type}. After the first column, a chart needs numbers.`;

  const axis = /^(date|timestamp|timestamptz)$/.test(first.type) ? 'time' : isNumeric(first) ? 'number' : 'category';
  function position(cell: string | null, index: number): number {
    if (axis === 'category') return index;
    if (axis === 'number') return Number(cell ?? NaN);
    if (first?.type === 'timestamptz') return Date.parse(cell ?? '');
    const local = Date.parse(first?.type === 'date' ? `${cell}T00:00Z` : `${cell}Z`);
    return local && moment(local);
  }
  const finite = (cell: string | null) => (Number.isFinite(Number(cell ?? NaN)) ? Number(cell) : undefined);
  const points = rows
    .map(cells)
    .map(([cell = null, ...others], i) => ({ x: position(cell, i), text: cell ?? 'null', values: others.map(finite) }));

  const seen = new Set<string>();
  for (const { x, text } of points) {
    if (!Number.isFinite(x))
      return `The x axis has no place for ${text} in the column ${first.name}. Leave that row out.`;
    if (seen.has(text)) return `Several rows have ${text} in the column ${first.name}. Group the rows by that column.`;
    seen.add(text);
  }
  return { axis, names: series.map(({ name }) => name), points: points.sort((a, b) => a.x - b.x) };
}

/** The values of $1, $2 and $3 for a chart. */
export const parametersOf = (from: number, until: number, device: string): string[] => [
  new Date(from).toISOString(),
  new Date(until).toISOString(),
  device,
];
