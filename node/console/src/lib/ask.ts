// Queries about the fleet at the time that the ribbon shows. A caller in an effect asks again when that time changes.
import type { Row } from './fleet';
import { hub } from './hub.svelte';
import { statement } from './query';
import { range } from './time.svelte';

/** One page of a query, with its rows parsed. */
export async function ask<T = Row>(query: string, signal: AbortSignal, pageSize = 0, pageToken = '') {
  const page = await hub.queries.queryDevices({ query, pageSize, pageToken, time: range.moment }, { signal });
  return { ...page, rows: page.rows.map((row) => JSON.parse(row) as T) };
}

export async function countOf(where: string, signal: AbortSignal): Promise<number> {
  return (await ask<{ n: number }>(statement('COUNT() AS n', where), signal)).rows[0]?.n ?? 0;
}
