// One run of a statement. The hub streams the rows, and ending the call cancels the query.
import { createClient } from '@connectrpc/connect';

import { Sql, type SqlColumn } from '../gen/drover/admin/v1/sql_pb';
import { transport } from '../lib/hub.svelte';
import { clock } from '../lib/time.svelte';

/** A tab keeps no more of a result. */
const ROWS_MAX = 100_000,
  CHARACTERS_MAX = 32_000_000;

export const sql = createClient(Sql, transport);

export class Run {
  /** `cut`: the result was larger than a tab keeps. */
  state = $state<'running' | 'done' | 'cut' | 'cancelled' | 'failed'>('running');
  columns = $state.raw<SqlColumn[]>([]);
  /** JSON arrays. The list grows in place, and `count` tells of it. */
  readonly rows: string[] = [];
  count = $state(0);
  ms = $state(0);
  error = $state.raw<unknown>();
  readonly statement: string;
  #stop = new AbortController();

  constructor(statement: string, parameters: string[]) {
    this.statement = statement;
    const begun = performance.now();
    this.#read(parameters)
      .catch((error: unknown) => {
        if (this.state === 'running') [this.state, this.error] = ['failed', error];
      })
      .finally(() => (this.ms = Math.max(1, Math.round(performance.now() - begun))));
  }

  cancel(): void {
    if (this.state === 'running') this.state = 'cancelled';
    this.#stop.abort();
  }

  async #read(parameters: string[]): Promise<void> {
    let characters = 0;
    const request = { statement: this.statement, zone: clock.label, parameters };
    for await (const { columns, rows } of sql.querySql(request, { signal: this.#stop.signal })) {
      if (columns.length) this.columns = columns;
      for (const row of rows) {
        characters += row.length;
        if (this.rows.length === ROWS_MAX || characters > CHARACTERS_MAX) {
          [this.state, this.count] = ['cut', this.rows.length];
          return this.#stop.abort();
        }
        this.rows.push(row);
      }
      this.count = this.rows.length;
    }
    this.state = 'done';
  }
}
