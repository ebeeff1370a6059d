<!-- A figure, or a chart of one or several readings. -->
<script lang="ts">
  import type { ChartTile, FigureTile, TileProps } from '../../lib/boards';
  import Trend from '../../parts/Trend.svelte';
  import Lines from './Lines.svelte';

  let { tile, chosen, height }: TileProps<ChartTile | FigureTile> = $props();
  const sources = $derived(
    [tile, ...(('lines' in tile && tile.lines) || [])].map(({ device = chosen, module = '', reading }) => ({
      device,
      module,
      name: reading,
    })),
  );
</script>

{#if sources.length > 1}<Lines {sources} heading={tile.label} {height} />
{:else if sources[0]}<Trend {...sources[0]} heading={tile.label} figure={tile.show === 'figure'} {height} />{/if}
