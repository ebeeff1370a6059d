// What can be read from the condition of a rule without understanding all of it: which readings it looks at, and their limits.
import type { Limit } from './plot';
import type { Severity } from './alarm';
import { get, type Json } from './twin';

const QUOTED = String.raw`\[\[(?:"(?:[^"\\]|\\.)*"|(?!")(?:(?!\]\]).)*)\]\]`;
/** As the hub lists names: `temperature`, `größe`, `[[Tank Level]]`, `cells[3].voltage`. */
const NAME = String.raw`(?:${QUOTED}|[\p{L}_$][\p{L}\p{N}_$-]*)(?:\.(?:[\p{L}\p{N}_$-]+|${QUOTED})|\[\d+\])*`;
/** A comparison of a reading with a number or a tag: `temperature > tags.limit for '5m'`, `avg(pressure, '1m') <= 2.5`. */
const COMPARISON = new RegExp(
  String.raw`(?:\b(?:avg|min|max)\s*\(\s*)?(${NAME})(?:\s*,\s*'\w+'\s*\))?\s*([<>])=?\s*(-?\d+(?:\.\d+)?|(?=tags\.)${NAME})(?:\s+for\s+'(\w+)')?`,
  'giu',
);
const NAMES = new RegExp(String.raw`'(?:[^'\\]|\\.)*'|${NAME}`, 'gu');
const WORDS = new Set(['and', 'or', 'not', 'in', 'nin', 'true', 'false', 'null', 'undefined']);

/** A name as the hub lists it: without quotes that it does not need. */
export const listed = (name: string): string =>
  name.replace(/\[\[([\p{L}_][\p{L}\p{N}_$-]*)\]\]/gu, (quoted, key: string) =>
    WORDS.has(key.toLowerCase()) ? quoted : key,
  );

/** The name of a reading in a rule. There, `tags.site` is a tag of the twin. */
export const inRule = (reading: string): string => (reading.startsWith('tags.') ? `$body.${reading}` : reading);

/** The reading that a name in a rule stands for; empty if it is none. */
function readingOf(name: string): string {
  if (name.startsWith('$body.')) return listed(name.slice('$body.'.length));
  return /^(\$|tags\.)/.test(listed(name)) ? '' : listed(name);
}

/** The names of the message that a condition looks at, in order. */
export function namesIn(condition: string): string[] {
  const names = [...condition.matchAll(NAMES)].filter(
    ({ 0: token, index }) =>
      !token.startsWith("'") &&
      readingOf(token) &&
      !WORDS.has(token.toLowerCase()) &&
      !/^\s*[(']/.test(condition.slice(index + token.length)),
  );
  return [...new Set(names.map(([name]) => readingOf(name)))];
}

/** `above 8 for 5 min`. */
const say = (sign: string, value: string, hold: string | undefined): string =>
  `${sign === '>' ? 'above' : 'below'} ${value}${hold ? ` for ${spoken(hold)}` : ''}`;

const UNITS: Record<string, string> = { s: 's', m: 'min', h: 'h', d: 'days' };

/** `5m` as people read it. */
export const spoken = (length: string): string =>
  length.replace(
    /^(\d+)([smhd])$/,
    (_, count: string, unit: string) => `${count} ${unit === 'd' && count === '1' ? 'day' : UNITS[unit]}`,
  );

/** The digits of a number, or of a tag that is one. */
function resolved(value: string, tags: object): string | undefined {
  if (!value.startsWith('tags.')) return value;
  const keys = [...value.matchAll(/\[\[(.*?)\]\]|[^.]+/g)].slice(1).map(([key, quoted]) => quoted ?? key),
    found = get(tags as Json, keys);
  return typeof found === 'number' ? String(found) : undefined;
}

/** `tags`: those of the device. A limit that is computed, or whose tag is no number, is left out. */
export function limits(
  condition: string,
  reading: string,
  severity: Severity,
  isEnd = false,
  tags: object = {},
): Limit[] {
  return [...condition.matchAll(COMPARISON)].flatMap(
    ({ 0: all, 1: name, 2: sign = '', 3: limit = '', 4: hold, index }) => {
      const value = /^\s*[-+*/%]/.test(condition.slice(index + all.length)) ? undefined : resolved(limit, tags);
      if (!reading || readingOf(name ?? '') !== reading || value === undefined) return [];
      return [
        {
          value: Number(value),
          above: sign === '>',
          severity,
          isEnd,
          label: `${isEnd ? 'clears ' : ''}${say(sign, value, hold)}`,
        },
      ];
    },
  );
}

/** Why there is an alarm, if the condition is a single comparison: `above 8 for 5 min`. */
export function reasonOf(condition: string): string {
  const [only, another] = condition.matchAll(COMPARISON);
  if (!only || another || only[3]?.startsWith('tags.') || only[0].trim() !== condition.trim()) return condition;
  return say(only[2] ?? '', only[3] ?? '', only[4]);
}
