<!-- One reading on a board: as a chart, or as its last value with its course. -->
<script lang="ts">
  import type { Tile } from '../lib/boards';
  import Trend from '../parts/Trend.svelte';

  let { tile }: { tile: Tile } = $props();
  const { device, module = '', reading } = $derived(tile);
</script>

<Trend {device} {module} name={reading} heading={tile.label} figure={tile.show === 'figure'} />
