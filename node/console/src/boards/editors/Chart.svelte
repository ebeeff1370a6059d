<!-- The readings of a chart, or the one of a figure. -->
<script lang="ts">
  import type { ChartTile, EditorProps, FigureTile } from '../../lib/boards';
  import Source from './Source.svelte';

  let { tile = $bindable(), chosen }: EditorProps<ChartTile | FigureTile> = $props();
  const LINES_MAX = 7;
  const lines = $derived(('lines' in tile && tile.lines) || []);
  const add = () => Object.assign(tile, { lines: [...lines, { device: (lines.at(-1) ?? tile).device, reading: '' }] });
</script>

<div class="fields"><Source source={tile} {chosen} /></div>
{#each lines as line, i (line)}
  <div class="fields" role="group" aria-label="Reading {i + 2}">
    <Source source={line} {chosen} />
    <button type="button" class="btn bare" onclick={() => lines.splice(i, 1)}>Remove reading</button>
  </div>
{/each}
{#if tile.show !== 'figure' && lines.length < LINES_MAX}<p>
    <button type="button" class="btn bare" onclick={add}>Add another reading</button>
  </p>{/if}
