// Tags as rows of a form. The name of a tag cannot contain a dot, so a dot leads into a group.
import { quoted, segment } from './query';
import { isObject, patch, show, typed, type Document, type Edits } from './twin';

export interface TagRow {
  name: string;
  text: string;
}

export const tagRows = (tags: Document, prefix = ''): TagRow[] =>
  Object.entries(tags).flatMap(([key, value]) => {
    if (isObject(value) && Object.keys(value).length) return tagRows(value, `${prefix}${key}.`);
    // A text keeps its quotes if it would otherwise be read as another value.
    const isBare = typeof value === 'string' && typed(value) === show(value);
    return [{ name: prefix + key, text: isBare ? value : show(value) }];
  });

/** The name in a field for a tag. A person may write it as in a condition. */
export const tagName = (text: string): string => text.trim().replace(/^tags\./, '');

/** The merge patch from one list of rows to another. It ignores empty rows, and throws if a row is incomplete or repeats a name. */
export function tagPatch(before: TagRow[], after: TagRow[]): string {
  const rows = after.filter(({ name, text }) => name.trim() || text.trim());
  const isBelow = (name: string, group: string) => `${name}.`.startsWith(`${group}.`);
  const edits: Edits = new Map(),
    names: string[] = [];
  const edit = (name: string, text: string) => edits.set(name, { path: name.split('.'), text });
  for (const row of rows) {
    const old = before.find(({ name }) => name === row.name),
      name = old?.name ?? tagName(row.name);
    if (!name || !row.text.trim()) throw new Error('each tag needs a name and a value');
    if (names.some((other) => isBelow(name, other) || isBelow(other, name)))
      throw new Error(`the name ${name} is used twice`);
    names.push(name);
    if (old?.text !== row.text) edit(name, row.text);
  }
  for (const { name } of before) {
    // A group goes with its last member.
    const groups = name.split('.').map((_, i, path) => path.slice(0, i + 1).join('.'));
    const unused = groups.find((group) => !names.some((kept) => isBelow(kept, group)));
    if (unused) edit(unused, '');
  }
  return patch(edits);
}

/** The names of tags as conditions have them, each with some of its values as literals. */
export type Known = Map<string, Set<string>>;
const NAMES_MAX = 200,
  VALUES_MAX = 30;

export function knownIn(all: Document[]): Known {
  const known: Known = new Map();
  const visit = (tags: Document, prefix: string) => {
    for (const [key, value] of Object.entries(tags)) {
      const name = `${prefix}.${segment(key)}`;
      if (isObject(value)) visit(value, name);
      else if (known.has(name) || known.size < NAMES_MAX) {
        const values = known.get(name) ?? new Set();
        if (typeof value !== 'object' && values.size < VALUES_MAX)
          values.add(typeof value === 'string' ? quoted(value) : String(value));
        known.set(name, values);
      }
    }
  };
  for (const tags of all) visit(tags, 'tags');
  return known;
}

/** A condition with its last word completed: to the name of a tag, or after `=` to one of its values. */
export function completions(text: string, known: Known): string[] {
  const begins = (whole: string, start: string) =>
    whole !== start && whole.toLowerCase().startsWith(start.toLowerCase());
  const [, head = '', compared = '', typed = ''] = /^(.*(tags\.\S+?)\s*!?=\s*)('[^']*|[\w.-]*)$/.exec(text) ?? [];
  if (head)
    return [...(known.get(compared) ?? [])]
      .filter((value) => begins(value, typed) || begins(value, `'${typed}`))
      .map((value) => head + value)
      .sort();
  const [, before, word = ''] = /^(|.*(?:\(|\b(?:and|or|not|where)\s)\s*)([\w.$-]*)$/i.exec(text) ?? [];
  if (before === undefined) return [];
  return [...known.keys()]
    .filter((name) => begins(name, word) || begins(name, `tags.${word}`))
    .map((name) => before + name)
    .sort();
}
