<!-- The devices and the columns of a table. -->
<script lang="ts">
  import type { EditorProps, TableWidget } from '../../lib/dashboards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { widget = $bindable(), where, deviceType }: EditorProps<TableWidget> = $props();
  const COLUMNS_MAX = 8;
</script>

<div class="fields"><Devices bind:devices={widget.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  {#each widget.readings as _, i (i)}<Reading
      label="Column {i + 1}"
      bind:name={() => widget.readings[i], (name) => (widget.readings[i] = name ?? '')}
      {where}
    />{/each}
  {#if widget.readings.length < COLUMNS_MAX}<button
      type="button"
      class="btn bare"
      onclick={() => widget.readings.push('')}>Add a column</button
    >{/if}
  {#if widget.readings.length > 1}<button type="button" class="btn bare" onclick={() => widget.readings.pop()}
      >Remove the last column</button
    >{/if}
</div>
