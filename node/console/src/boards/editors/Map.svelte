<!-- The devices of a map, and the names of their coordinates if these are unusual. -->
<script lang="ts">
  import type { EditorProps, MapTile } from '../../lib/boards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { tile = $bindable(), where, deviceType }: EditorProps<MapTile> = $props();
</script>

<div class="fields"><Devices bind:devices={tile.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  <Reading bind:name={tile.latitude} label="Latitude" placeholder="automatic" {where} />
  <Reading bind:name={tile.longitude} label="Longitude" placeholder="automatic" {where} />
  <label class="row"
    ><input type="checkbox" bind:checked={() => tile.tracks ?? false, (isOn) => (tile.tracks = isOn || undefined)} /> Show
    tracks</label
  >
</div>

<style>
  .row {
    min-height: 30px;
  }
</style>
