// Queries about the fleet at the chosen time. A caller in an effect asks again when that time changes.
import { createClient } from '@connectrpc/connect';

import { Queries } from '../gen/drover/admin/v1/queries_pb';
import type { Row } from './fleet';
import { statement } from './query';
import { range } from './time.svelte';
import { transport } from './transport.svelte';

/** A client of its own, because the first query goes out before the other services are loaded. */
const queries = createClient(Queries, transport);

const asking =
  (assets: boolean, moment = () => range.moment) =>
  async <T = Row>(query: string, signal: AbortSignal, pageSize = 0, pageToken = '') => {
    const page = await queries.queryDevices({ query, pageSize, pageToken, time: moment(), assets }, { signal });
    return { ...page, rows: page.rows.map((row) => JSON.parse(row) as T) };
  };
/** One page of a query, with its rows parsed. It skips assets, as jobs, commands and counts of devices do. */
export const ask = asking(false);
/** The same for a view, whose condition also matches assets. */
export const askWithAssets = asking(true);
/** The same in the present, whatever the time range. The past has no assets, and no device whose readings were imported later. */
export const askNow = asking(true, () => undefined);

export async function countOf(where: string, signal: AbortSignal, by = ask): Promise<number> {
  return (await by<{ n: number }>(statement('COUNT() AS n', where), signal)).rows[0]?.n ?? 0;
}
