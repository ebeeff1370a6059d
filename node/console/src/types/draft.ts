// A device type as its form holds it. Named things are rows, so that a name can be empty or repeated while somebody types.
// Keys that the form does not show stay as they are.
import { listed } from '../lib/condition';
import type { Meaning } from '../lib/readings';
import { kindOf, type Command, type Schema } from '../lib/schema';
import { display } from '../lib/text';
import { isObject, type Json } from '../lib/twin';

export interface ReadingRow {
  name: string;
  keys: Partial<Meaning> & { formula?: string; atLeast?: string };
}

export interface SchemaRow {
  name: string;
  kind: ReturnType<typeof kindOf>;
  keys: Schema;
  /** The text of `enum`, a value in each line. */
  choices: string;
  isRequired: boolean;
  members: SchemaRow[];
  item?: SchemaRow;
}

export interface CommandRow {
  name: string;
  keys: Command;
  input?: SchemaRow;
}

interface Written {
  description?: string;
  main?: string;
  every?: string;
  staleAfter?: string;
  modelIds?: string[];
  readings?: Record<string, ReadingRow['keys']>;
  desired?: Record<string, Schema>;
  commands?: Record<string, Command>;
}

export interface Draft {
  keys: Written;
  readings: ReadingRow[];
  settings: SchemaRow[];
  commands: CommandRow[];
}

export const schemaRow = (name: string, schema: Schema, isRequired = false): SchemaRow => ({
  name,
  kind: kindOf(schema),
  keys: { ...schema },
  choices: schema.enum?.map(display).join('\n') ?? '',
  isRequired,
  members: Object.entries(schema.properties ?? {}).map(([key, member]) =>
    schemaRow(key, member, schema.required?.includes(key)),
  ),
  item: schema.items && schemaRow('', schema.items),
});

/** Nothing if the text is no type that the form can show. */
export function draftOf(text: string): Draft | undefined {
  try {
    if (!isObject(JSON.parse(text) as Json)) return undefined;
    const keys = JSON.parse(text) as Written;
    return {
      keys,
      readings: Object.entries(keys.readings ?? {}).map(([name, keys]) => ({ name, keys: { ...keys } })),
      settings: Object.entries(keys.desired ?? {}).map(([name, schema]) => schemaRow(name, schema)),
      commands: Object.entries(keys.commands ?? {}).map(([name, keys]) => ({
        name,
        keys: { ...keys },
        input: keys.input && schemaRow('', keys.input),
      })),
    };
  } catch {
    return undefined;
  }
}

/** Leaves out the keys of empty fields. */
export const filled = <T extends object>(keys: T): T =>
  Object.fromEntries(Object.entries(keys).filter(([, value]) => (value ?? '') !== '' && value !== false)) as T;

function named<Row extends { name: string }, T>(rows: Row[], write: (row: Row) => T): Record<string, T> | undefined {
  const all = rows.filter(({ name }) => name.trim());
  return all.length ? Object.fromEntries(all.map((row) => [row.name.trim(), write(row)])) : undefined;
}

function schemaOf({ keys, members, item }: SchemaRow): Schema {
  // A schema may require names that it does not describe.
  const undescribed = keys.required?.filter((name) => !Object.hasOwn(keys.properties ?? {}, name)) ?? [];
  const required = [...undescribed, ...members.filter((each) => each.isRequired).map(({ name }) => name.trim())];
  return filled({
    ...keys,
    properties: named(members, schemaOf),
    required: required.length ? required : undefined,
    items: item && schemaOf(item),
  });
}

export const textOf = ({ keys, readings, settings, commands }: Draft): string =>
  JSON.stringify(
    filled({
      ...keys,
      readings: named(readings, ({ keys }) => filled({ ...keys, atLeast: keys.formula ? keys.atLeast : undefined })),
      desired: named(settings, schemaOf),
      commands: named(commands, ({ keys, input }) => filled({ ...keys, input: input && schemaOf(input) })),
    }),
  );

/** Gives a schema another kind, without the limits that do not fit it. */
export function setKind(row: SchemaRow, kind: SchemaRow['kind']): void {
  const { label, description, unit, minimum, maximum } = row.keys;
  row.keys = {
    ...(kind === 'choice' ? { enum: [] } : { type: kind || undefined }),
    ...((kind === 'number' || kind === 'integer') && { unit, minimum, maximum }),
    label,
    description,
  };
  [row.kind, row.choices, row.members] = [kind, '', []];
  row.item = kind === 'array' ? schemaRow('', { type: 'number' }) : undefined;
}

/** The choices are numbers if all lines are, unless the schema is one of texts. */
export function setChoices(row: SchemaRow, text: string): void {
  const lines = text.split('\n').flatMap((line) => line.trim() || []);
  const areNumbers =
    row.keys.type !== 'string' && lines.every((line) => String(Number(line)) === line && Number.isFinite(Number(line)));
  [row.choices, row.keys.enum] = [text, areNumbers ? lines.map(Number) : lines];
}

/** Why the rows give no document; empty if they do. The hub finds all other mistakes. */
export function mistakeOf({ readings, settings, commands }: Draft): string {
  const among = (rows: { name: string }[], noun: string) => {
    const names = rows.map(({ name }) => name.trim()),
      twice = names.find((name, i) => names.indexOf(name) !== i);
    return names.includes('') ? `A ${noun} has no name.` : twice ? `Two ${noun}s have the name ${twice}.` : '';
  };
  const within = (row: SchemaRow | undefined): string[] =>
    row ? [among(row.members, 'member'), ...[...row.members, row.item].flatMap(within)] : [];
  const inner = [...settings, ...commands.map(({ input }) => input)].flatMap(within);
  return (
    [among(readings, 'reading'), among(settings, 'setting'), among(commands, 'command'), ...inner].find(Boolean) ?? ''
  );
}

/** Adds the rows whose names are new, and returns their number. */
export function addNew<Row extends { name: string }>(rows: Row[], more: Row[]): number {
  const added = more.filter(({ name }) => !rows.some((row) => listed(row.name) === listed(name)));
  rows.push(...added);
  return added.length;
}

/** The schema that an example suggests. */
export function guess(value: Json): Schema {
  if (Array.isArray(value)) return { type: 'array', items: guess(value[0] ?? null) };
  if (!isObject(value)) return value === null ? {} : { type: typeof value as 'number' | 'string' | 'boolean' };
  return {
    type: 'object',
    properties: Object.fromEntries(Object.entries(value).map(([key, each]) => [key, guess(each)])),
  };
}

/** The hub's error, if it is about this key or one within it. `path`: such as `readings.flow`. */
export function problemAt(error: string, path: string): string {
  const isHere = error.startsWith(`${path}: `) || error.startsWith(`${path}.`);
  return isHere ? error.slice(path.length + 1).trim() : '';
}
