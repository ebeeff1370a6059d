<!-- The devices and the reading of a mean and range. -->
<script lang="ts">
  import type { EditorProps, FleetTile } from '../../lib/boards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { tile = $bindable(), where, deviceType }: EditorProps<FleetTile> = $props();
</script>

<div class="fields"><Devices bind:devices={tile.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields"><Reading bind:name={() => tile.reading, (name) => (tile.reading = name ?? '')} {where} /></div>
