<!-- The rows of a saved statement as a table or a chart, in the scope and the zone of the viewer. -->
<script lang="ts" module>
  import { rota } from '../rota.svelte';

  /** Statements have their own rota, because a slow one must not hold up other widgets. */
  const polled = rota();
</script>

<script lang="ts">
  import type { SqlColumn } from '../../gen/drover/admin/v1/sql_pb';
  import type { SqlWidget, WidgetProps } from '../../lib/dashboards';
  import { tables } from '../../lib/keys.svelte';
  import { counted, short } from '../../lib/text';
  import { clock, DAY, MINUTE, range, time } from '../../lib/time.svelte';
  import Csv from '../../parts/Csv.svelte';
  import None from '../../parts/None.svelte';
  import Problem from '../../parts/Problem.svelte';
  import { chartOf, parametersOf } from '../../sql/chart';
  import Chart from '../../sql/Chart.svelte';
  import { sql } from '../../sql/run.svelte';
  import { cells, exported, isNumeric } from '../../sql/statement';
  import Heading from '../Heading.svelte';

  /** A widget keeps no more of a result. */
  const ROWS_MAX = 1_000,
    CELLS_MAX = 20_000,
    CHARACTERS_MAX = 2_000_000;

  let { widget, chosen, height }: WidgetProps<SqlWidget> = $props();
  const span = $derived(range.span);
  const result = polled(
    (signal) => {
      const asked = { savedStatement: widget.statement, zone: widget.draw ? clock.label : clock.zone },
        times = widget.draw && { at: range.at, midnight: range.midnight, span };
      return async () => {
        const until = times?.at || clock.read(),
          request = {
            ...asked,
            parameters: times ? parametersOf(times.midnight || until - times.span, until, chosen) : [],
          };
        const found = { title: '', columns: [] as SqlColumn[], rows: [] as string[], isCut: false },
          stop = new AbortController();
        let characters = 0;
        for await (const { title, columns, rows } of sql.querySql(request, {
          signal: AbortSignal.any([signal, stop.signal]),
        })) {
          if (title) found.title = title;
          if (columns.length) found.columns = columns;
          for (const row of rows) {
            characters += row.length;
            const { length } = found.rows;
            if (length === ROWS_MAX || length * found.columns.length >= CELLS_MAX || characters > CHARACTERS_MAX) {
              // This cancels the query.
              stop.abort();
              return { ...found, isCut: true };
            }
            found.rows.push(row);
          }
        }
        return found;
      };
    },
    () => (widget.draw && span < DAY ? MINUTE : 5 * MINUTE),
  );
  const heading = $derived(widget.label || result.value?.title || widget.statement);
  const numeric = $derived(result.value?.columns.map(isNumeric) ?? []);
  const chart = $derived(
    widget.draw && result.value && chartOf(result.value.columns, result.value.rows, (local) => clock.moment(local)),
  );
</script>

<section>
  <Heading text={heading}>
    {#if result.value}
      {@const { columns, rows, isCut } = result.value}
      <span class="dim count"
        >{isCut ? 'only the first ' : ''}{counted(rows.length, 'row')}, at {time(result.at, 'hm')}</span
      >
      {#if rows.length}<Csv name={heading} rows={() => exported(columns, rows)} />{/if}
    {/if}
  </Heading>
  <Problem error={result.error} />
  {#if typeof chart === 'string'}<p class="note" role="alert">{short(chart, 300)}</p>
  {:else if widget.draw && chart?.points.length}<Chart {chart} draw={widget.draw} {height} />
  {:else if chart}<p class="dim" style:height="{height}px">
      <None>The statement returns no rows for this range.</None>
    </p>{/if}
  {#if result.value && (!chart || tables.shown)}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll" style:max-height="{height}px" tabindex="0">
      <table>
        <caption class="hide">{heading}</caption>
        <thead
          ><tr
            >{#each result.value.columns as { name }, i (i)}<th class:num={numeric[i]}>{name}</th>{/each}</tr
          ></thead
        >
        <tbody>
          {#each result.value.rows as row, r (r)}
            <tr
              >{#each cells(row) as cell, i (i)}<td class:num={numeric[i]}>{short(cell ?? '')}</td>{/each}</tr
            >
          {/each}
        </tbody>
      </table>
    </div>
  {/if}
</section>

<style>
  .scroll {
    position: relative;
    overflow: auto;
  }
  .count {
    font-size: 12px;
  }
  th {
    position: sticky;
    top: 0;
    height: 26px;
    background: var(--panel);
  }
  td {
    height: 28px;
  }
  @media print {
    th,
    td {
      position: static;
      white-space: normal;
      overflow-wrap: anywhere;
    }
  }
</style>
