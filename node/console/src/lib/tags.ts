// Tags as rows of a form. The name of a tag cannot contain a dot, so a dot leads into a group.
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

/** The merge patch from one list of rows to another. It ignores empty rows, and throws if a row is incomplete or repeats a name. */
export function tagPatch(before: TagRow[], after: TagRow[]): string {
  const rows = after.filter(({ name, text }) => name.trim() || text.trim());
  const isBelow = (name: string, group: string) => `${name}.`.startsWith(`${group}.`);
  const edits: Edits = new Map(),
    names: string[] = [];
  const edit = (name: string, text: string) => edits.set(name, { path: name.split('.'), text });
  for (const row of rows) {
    const old = before.find(({ name }) => name === row.name),
      name = old?.name ?? row.name.trim();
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
