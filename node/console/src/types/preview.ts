// The results of formulas for the latest readings of a device.
import { hub } from '../lib/hub.svelte';
import { valuesOf } from '../lib/readings';
import { ms, SECOND } from '../lib/time.svelte';
import type { Json } from '../lib/twin';
import type { ReadingRow } from './draft';

const PAUSE = 0.4 * SECOND,
  PLACE_MAX = 1_000;
const LEVELS = /\[\[(.*?)\]\]|\[(\d+)\]|([^.[]+)/g;

/** A body that gives these readings. Objects have no prototype, because devices choose the names. */
function bodyOf(values: Map<string, unknown>): string {
  type Level = Record<string | number, unknown>;
  const root: Level = Object.create(null);
  for (const [name, value] of values) {
    const keys = [...name.matchAll(LEVELS)].map(([, quoted, place, plain]) =>
      place ? Number(place) : (quoted ?? plain ?? ''),
    );
    let at = root;
    for (const [i, key] of keys.entries()) {
      const fits = typeof key === 'number' ? key < PLACE_MAX : !Array.isArray(at);
      if (!fits || typeof at !== 'object') break;
      const next = keys[i + 1];
      at = (at[key] ??= next === undefined ? value : typeof next === 'number' ? [] : Object.create(null)) as Level;
    }
  }
  return JSON.stringify(root);
}

export interface Latest {
  /** An object with the results for each sample. */
  results: Json[];
  /** The readings as JSON, one object for each time. */
  bodies: string[];
}

/** The hub computes the results, and stores nothing. */
export async function onLatest(deviceId: string, rows: ReadingRow[], signal: AbortSignal): Promise<Latest | undefined> {
  const formulas = rows.flatMap(({ name, keys: { formula } }) =>
    formula && name.trim() ? [[name.trim(), { formula }]] : [],
  );
  if (!deviceId || !formulas.length) return undefined;
  // While somebody types, only the last draft is tried.
  await new Promise((done) => setTimeout(done, PAUSE));
  const { readings } = await hub.readings.getNewestReadings({ deviceId }, { signal });
  if (!readings.length) return undefined;
  const document = JSON.stringify({ up: [{ decode: 'json' }], readings: Object.fromEntries(formulas) }),
    payload = new TextEncoder().encode(bodyOf(valuesOf(readings)));
  const { messages } = await hub.types.tryType(
    { name: 'draft', document, deviceId, messages: [{ topic: 'latest', payload }] },
    { signal },
  );
  const times = new Set(readings.map(({ time }) => ms(time)));
  return {
    results: JSON.parse(messages[0]?.computed || '[]') as Json[],
    bodies: [...times].map((at) => bodyOf(valuesOf(readings.filter(({ time }) => ms(time) === at)))),
  };
}
