// Readings as the hub lists them, and how people read them. Only the hub finds samples and their times in the bodies of messages.
import type { DeviceClock, Reading } from '../gen/drover/admin/v1/readings_pb';
import { capital, digits, number, short } from './text';

export type Value = number | boolean | string;

/** What a reading means to people. */
export interface Meaning {
  label: string;
  unit: string;
  /** Absent: those that the device sends, up to the limit of `digits`. */
  decimals?: number;
  /** A coordinate, which is not rounded. */
  isExact?: boolean;
  /** The names of its values, such as `Open` for `true`. */
  states?: Record<string, string>;
  /** Its increase is a consumption. */
  counter: boolean;
  /** A counter may also run backwards, or continue at zero when it reaches a limit. */
  net?: boolean;
  wrapsAt?: number;
  /** The range of plausible values. */
  minimum?: number;
  maximum?: number;
  /** The milliseconds between the values that the hub computes for an asset. A longer distance is a gap. */
  pace?: number;
}

/** The member `readings` of a device type. */
export type Meanings = Map<string, Partial<Meaning>>;

/** The latest readings of a device, and the source of their times. */
export interface Latest {
  readings: Reading[];
  clock?: DeviceClock;
}

const NUMBER = /^"?(-?(?:0|[1-9]\d*)(?:\.\d+)?(?:e[+-]?\d+)?)"?$/i;
const UNITS: Record<string, string> = { C: '°C', F: '°F', celsius: '°C', fahrenheit: '°F', percent: '%' };
/** In a label. `Long` counts only at the end, because it is also an adjective. */
const COORDINATE = /\b(?:lat|latitude|lon|lng|longitude)\b|\blong$/i;
const UNIT_MAX = 10,
  LABEL_MAX = 80;
/** The hub lists no more readings of a device, either. */
const NAMES_MAX = 1000;

const isCoordinate = (name: string) => COORDINATE.test(title(name)) || /coordinates\[\d\]$/i.test(name);

/** The digits of a JSON value that is a number, or a text with a number such as `"42.0"`. */
export const numeral = (json: string): string | undefined => NUMBER.exec(json)?.[1];

/** The name that the type gives a JSON value, if any. */
export function named(json: string, { states }: Pick<Meaning, 'states'>): string | undefined {
  if (!states) return undefined;
  const digits = numeral(json),
    keys = [json.startsWith('"') ? (JSON.parse(json) as string) : json, ...(digits ? [String(Number(digits))] : [])];
  return keys.filter((key) => Object.hasOwn(states, key)).map((key) => states[key])[0];
}

/** A JSON value as a chart draws it: a boolean is 0 or 1. */
export function numberOf(json: string): number | undefined {
  const value = json === 'true' ? 1 : json === 'false' ? 0 : Number(numeral(json));
  return Number.isFinite(value) ? value : undefined;
}

/** A JSON value for people. */
export function written(json: string, { decimals, isExact }: Pick<Meaning, 'decimals' | 'isExact'>): string {
  const sent = numeral(json);
  if (sent === undefined) return json;
  const value = Number(sent),
    places = decimals ?? digits([value], isExact);
  // A number that needs no rounding stays as it was sent, such as a long serial number.
  return decimals === undefined && Number(value.toFixed(Math.min(places, 100))) === value
    ? sent
    : number(value, places);
}

/** Keeps the reading of each name that was measured last. The clock is that of the last message with such a reading. */
export function latest(known: Latest, more: Latest): Latest {
  const all = [...known.readings, ...more.readings].sort(
    (a, b) =>
      Number((a.time?.seconds ?? 0n) - (b.time?.seconds ?? 0n)) ||
      (a.time?.nanos ?? 0) - (b.time?.nanos ?? 0) ||
      Number(a.offset - b.offset),
  );
  const kept = new Set([...new Map(all.map((reading) => [reading.name, reading])).values()].slice(-NAMES_MAX));
  return {
    readings: [...kept].sort((a, b) => (a.name < b.name ? -1 : 1)),
    clock: more.readings.some((reading) => kept.has(reading)) ? more.clock : known.clock,
  };
}

export const valuesOf = (readings: Reading[]): Map<string, Value> =>
  new Map(readings.map(({ name, value }) => [name, JSON.parse(numeral(value) ?? value) as Value]));

export function meaningOf(name: string, values: Map<string, Value>, meanings?: Meanings): Meaning {
  const { label, unit, decimals, counter, minimum, maximum, pace } = meanings?.get(name) ?? {};
  return {
    label: label ? short(label, LABEL_MAX) : title(name),
    unit: unit ?? unitOf(name, values),
    decimals: decimals ?? undefined,
    isExact: isCoordinate(name),
    counter: counter ?? false,
    states: meanings?.get(name)?.states ?? undefined,
    minimum,
    maximum,
    pace,
  };
}

/** `above the maximum 900`; empty if the value is within the range, or unknown. */
export function excess(value: number | undefined, { minimum, maximum }: Pick<Meaning, 'minimum' | 'maximum'>): string {
  if (value === undefined) return '';
  if (value < (minimum ?? -Infinity)) return `below the minimum ${minimum}`;
  return value > (maximum ?? Infinity) ? `above the maximum ${maximum}` : '';
}

/** The reading that stands for a device: the `main` of its type, or else the first number that is no coordinate, or else a boolean. */
export function mainOf(readings: Reading[], main: string | undefined): Reading | undefined {
  const drawable = readings.filter(({ value }) => numberOf(value) !== undefined),
    others = drawable.filter(({ name }) => !isCoordinate(name));
  return drawable.find(({ name }) => name === main) ?? others.find(({ value }) => numeral(value)) ?? others[0];
}

/**
 * Without a device type, a message can give the unit in a text beside the reading: `temperature_unit` or `temperatureUnit`, or `unit` if there is one number only.
 */
function unitOf(name: string, all: Map<string, Value>): string {
  const parent = name.includes('.') ? name.slice(0, name.lastIndexOf('.') + 1) : '';
  const numbers = () =>
    [...all].filter(
      ([other, value]) =>
        typeof value === 'number' && other.startsWith(parent) && !other.slice(parent.length).includes('.'),
    );
  const names = [
    `${name}_unit`,
    `${name}Unit`,
    ...(all.has(`${parent}unit`) && numbers().length === 1 ? [`${parent}unit`] : []),
  ];
  const found = names.map((each) => all.get(each)).find((each) => typeof each === 'string');
  return typeof found === 'string' ? (Object.hasOwn(UNITS, found) && UNITS[found]) || short(found, UNIT_MAX) : '';
}

/** `weather.wind_speed` as people read it: `Wind speed`. */
export function title(name: string): string {
  const last =
    name
      .match(/\[\[.*?\]\][^.]*|[^.]+/g)
      ?.at(-1)
      ?.replace(/^\[\["?|"?\]\](?=(\[\d+\])*$)/g, '') ?? name;
  return capital(
    last
      .replace(/[_.-]+/g, ' ')
      .replace(/([a-z])([A-Z])/g, '$1 $2')
      .toLowerCase(),
  );
}
