<!-- The readings of a chart, or the one of a figure. -->
<script lang="ts">
  import type { ChartWidget, EditorProps, FigureWidget } from '../../lib/dashboards';
  import Source from './Source.svelte';

  let { widget = $bindable(), chosen }: EditorProps<ChartWidget | FigureWidget> = $props();
  const LINES_MAX = 7;
  const lines = $derived(('lines' in widget && widget.lines) || []);
  const add = () =>
    Object.assign(widget, { lines: [...lines, { device: (lines.at(-1) ?? widget).device, reading: '' }] });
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
