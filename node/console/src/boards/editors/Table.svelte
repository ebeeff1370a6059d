<!-- The devices and the columns of a table. -->
<script lang="ts">
  import type { EditorProps, TableTile } from '../../lib/boards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { tile = $bindable(), where, deviceType }: EditorProps<TableTile> = $props();
  const COLUMNS_MAX = 8;
</script>

<div class="fields"><Devices bind:devices={tile.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  {#each tile.readings as _, i (i)}<Reading
      label="Column {i + 1}"
      bind:name={() => tile.readings[i], (name) => (tile.readings[i] = name ?? '')}
      {where}
    />{/each}
  {#if tile.readings.length < COLUMNS_MAX}<button type="button" class="btn bare" onclick={() => tile.readings.push('')}
      >Add a column</button
    >{/if}
  {#if tile.readings.length > 1}<button type="button" class="btn bare" onclick={() => tile.readings.pop()}
      >Remove the last column</button
    >{/if}
</div>
