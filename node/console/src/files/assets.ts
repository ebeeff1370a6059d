// Assets from a CSV file, as `drover import assets` takes it. Each line is an asset or has a problem.
import type { Input } from '../assets/assets';
import { tagPatch, type TagRow } from '../lib/tags';
import { linesOf, roleOf } from './devices';

/** What is absent stays as it is stored. */
export interface NewAsset {
  id: string;
  label?: string;
  type?: string;
  parent?: string;
  inputs: Record<string, Input>;
  /** A merge patch, as JSON. */
  tags: string;
}
export type AssetLine = NewAsset & { number: number; problem?: string };

const LINES_MAX = 1_000;

/** The title in its usual spelling. */
function columnOf(title: string): string {
  const [, group, name] = /^(inputs|tags)\.(.+)$/i.exec(title.trim()) ?? [];
  if (group) return `${group.toLowerCase()}.${name}`;
  const column = roleOf(title) || title.trim().toLowerCase();
  if (['id', 'label', 'type', 'parent'].includes(column)) return column;
  throw new Error(`the column "${title.trim()}" is unknown: use id, label, type, parent, inputs.NAME or tags.NAME`);
}

/** No id begins with a bracket, so `[]` and `{"where": …}` can be JSON. */
function inputOf(column: string, text: string): Input {
  try {
    return /^[[{]/.test(text) ? (JSON.parse(text) as Input) : text.split(/\s+/);
  } catch {
    throw new Error(`${column}: give ids with spaces between them, or JSON`);
  }
}

function assetOf(columns: string[], cells: string[]): NewAsset {
  if (cells.length !== columns.length)
    throw new Error(`it has ${cells.length} fields, and the header has ${columns.length}`);
  const given = new Map(columns.map((column, i) => [column, cells[i]?.trim() ?? ''] as const).filter((it) => it[1]));
  const inputs: Record<string, Input> = {},
    tags: TagRow[] = [];
  for (const [column, text] of given) {
    if (column.startsWith('inputs.')) inputs[column.slice('inputs.'.length)] = inputOf(column, text);
    if (column.startsWith('tags.')) tags.push({ name: column, text });
  }
  const [id, label, type, parent] = ['id', 'label', 'type', 'parent'].map((column) => given.get(column));
  if (!id) throw new Error('it has no id');
  return { id, label, type, parent, inputs, tags: tagPatch([], tags) };
}

/** Throws if the header is wrong, or if the file is too long. */
export function assetsOf(text: string): AssetLine[] {
  const [header, ...lines] = linesOf(text);
  if (!header || header.problem) throw new Error(`the header is broken: ${header?.problem ?? 'the file is empty'}`);
  const columns = header.cells.map(columnOf),
    repeated = columns.find((column, i) => columns.indexOf(column) < i),
    seen = new Map<string, number>();
  if (repeated) throw new Error(`the column "${repeated}" repeats an earlier one`);
  if (!columns.includes('id')) throw new Error('the header has no column id');
  if (lines.length > LINES_MAX) throw new Error(`the file has more than ${LINES_MAX} assets: split it`);
  return lines.map(({ number, cells, problem }) => {
    try {
      if (problem) throw new Error(problem);
      const asset = assetOf(columns, cells);
      if (seen.has(asset.id)) throw new Error(`line ${seen.get(asset.id)} has the same id`);
      seen.set(asset.id, number);
      return { ...asset, number };
    } catch (error) {
      const id = cells[columns.indexOf('id')]?.trim() ?? '';
      return { number, id, inputs: {}, tags: '{}', problem: (error as Error).message };
    }
  });
}
