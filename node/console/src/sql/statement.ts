// What the SQL page reads from the hub's answers: the cells of a row, and the place of an error.
import type { SqlColumn } from '../gen/drover/admin/v1/sql_pb';
import type { Cell } from '../lib/csv';

/** Strings, brackets and commas of JSON. */
const TOKENS = /"(?:[^"\\]|\\.)*"|[[\]{},]/g;
/** Texts and comments of SQL. */
const NOT_NAMES = /'(?:[^']|'')*'|--.*|\/\*[\s\S]*?\*\//g;

/** The cells of a JSON array as texts. Numbers keep their digits, which `JSON.parse` would round. */
export function cells(row: string): (string | null)[] {
  const found: string[] = [];
  let depth = 0,
    start = 1;
  for (const { 0: token, index } of row.matchAll(TOKENS)) {
    if (token === '[' || token === '{') depth++;
    else if (token === ']' || token === '}') depth--;
    if (depth !== (token === ',' ? 1 : 0)) continue;
    found.push(row.slice(start, index).trim());
    start = index + 1;
  }
  return found
    .filter(Boolean)
    .map((cell) => (cell === 'null' ? null : cell.startsWith('"') ? (JSON.parse(cell) as string) : cell));
}

export const isNumeric = ({ type }: SqlColumn): boolean => /^(int\d|float\d|numeric)$/.test(type);

/** A result as the rows of a CSV file. A number that a double would round stays text. */
export function exported(columns: SqlColumn[], rows: string[]): Cell[][] {
  const numeric = columns.map(isNumeric);
  const isExact = (cell: string, i: number) =>
    numeric[i] &&
    Number.isFinite(Number(cell)) &&
    (columns[i]?.type.startsWith('float') || cell.replace(/\D/g, '').length <= 15);
  const typed = (cell: string | null, i: number) =>
    cell === null ? undefined : isExact(cell, i) ? Number(cell) : cell;
  return [columns.map(({ name }) => name), ...rows.map((row) => cells(row).map(typed))];
}

/** The offset in a statement that an error points to: its line and column, or else the first use of the name that it does not know. */
export function placeOf(error: string, statement: string): number | undefined {
  const [, line, column] = /Line: (\d+), Column: (\d+)/.exec(error) ?? [];
  if (line) {
    const lines = statement.split('\n'),
      before = lines.slice(0, Number(line) - 1);
    // The hub counts code points.
    return (
      before.reduce((sum, { length }) => sum + length + 1, 0) +
      [...(lines[before.length] ?? '')].slice(0, Number(column) - 1).join('').length
    );
  }
  if (/found: EOF/.test(error)) return Math.max(0, statement.trimEnd().length - 1);
  const name = /^(?:there is no (?:column|table|window)|function) (?:\w+\.)?(\w+)/i.exec(error)?.[1];
  const at = name
    ? statement.replace(NOT_NAMES, ({ length }) => ' '.repeat(length)).search(new RegExp(`\\b${name}\\b`, 'i'))
    : -1;
  return at < 0 ? undefined : at;
}
