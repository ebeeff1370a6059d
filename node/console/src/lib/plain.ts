// Messages of the API in the form that pages compute with: times are milliseconds, and 64-bit integers are numbers.
import { isMessage } from '@bufbuild/protobuf';
import { TimestampSchema, type Timestamp } from '@bufbuild/protobuf/wkt';

import { ms } from './time.svelte';

export type Plain<T> = T extends Timestamp | bigint
  ? number
  : T extends Uint8Array
    ? T
    : T extends (infer Item)[]
      ? Plain<Item>[]
      : T extends object
        ? { [Name in keyof T as Exclude<Name, '$typeName' | '$unknown'>]: Plain<T[Name]> }
        : T;

export const plain = <T>(message: T): Plain<T> => convert(message) as Plain<T>;

function convert(value: unknown): unknown {
  if (typeof value === 'bigint') return Number(value);
  if (Array.isArray(value)) return value.map(convert);
  if (isMessage(value, TimestampSchema)) return ms(value);
  if (!isMessage(value)) return value;
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name]) => !name.startsWith('$'))
      .map(([name, member]) => [name, convert(member)]),
  );
}
