<!-- One tile of a board. Its component is loaded when it is needed, and a tile that fails leaves the others alone. -->
<script lang="ts">
  import { whereOf, type Tile } from '../lib/boards';
  import { componentOf } from './kinds';

  let { tile, deviceType, chosen, height }: { tile: Tile; deviceType: string; chosen: string; height: number } =
    $props();
  const loading = $derived(componentOf(tile.show ?? 'chart'));
</script>

{#await loading then Shown}
  <svelte:boundary onerror={(error) => reportError(error)}>
    {#key `${deviceType} ${chosen}`}<Shown {tile} {chosen} where={whereOf(tile, deviceType)} {height} />{/key}
    {#snippet failed()}<p class="note" role="alert">This tile has failed. Reload the page.</p>{/snippet}
  </svelte:boundary>
{:catch}
  <p class="note" role="alert">This tile failed to load: the node is unreachable or was upgraded. Reload the page.</p>
{/await}
