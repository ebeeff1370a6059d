<!-- The readings of a chart, or the one of a figure. -->
<script lang="ts">
  import type { ChartWidget, EditorProps, FigureWidget } from '../../lib/dashboards';
  import { earlierBy } from '../earlier.svelte';
  import Bounds from './Bounds.svelte';
  import Source from './Source.svelte';

  let { widget = $bindable(), chosen }: EditorProps<ChartWidget | FigureWidget> = $props();
  const LINES_MAX = 7;
  const lines = $derived(('lines' in widget && widget.lines) || []);
  const add = () =>
    Object.assign(widget, {
      compare: undefined,
      lines: [...lines, { device: (lines.at(-1) ?? widget).device, reading: '' }],
    });
  const chart = $derived(widget.show === 'figure' ? undefined : widget);
  const periods = $derived(new Set(['1d', '7d', '28d', '364d', chart?.compare || '7d']));
</script>

<div class="fields"><Source source={widget} {chosen} /></div>
{#each lines as line, i (line)}
  <div class="fields" role="group" aria-label="Reading {i + 2}">
    <Source source={line} {chosen} />
    <button type="button" class="btn bare" onclick={() => lines.splice(i, 1)}>Remove reading</button>
  </div>
{/each}
{#if widget.show !== 'figure' && lines.length < LINES_MAX}<p>
    <button type="button" class="btn bare" onclick={add}>Add another reading</button>
  </p>{/if}
{#if chart}
  <div class="fields">
    <Bounds bind:min={chart.min} bind:max={chart.max} />
    {#if !lines.length}
      <label class="field"
        >Compare with
        <select bind:value={() => chart.compare ?? '', (period) => (chart.compare = period)}>
          <option value="">Nothing</option>
          {#each periods as period (period)}<option value={period}>{earlierBy(period)}</option>{/each}
        </select>
      </label>
    {/if}
  </div>
{/if}
