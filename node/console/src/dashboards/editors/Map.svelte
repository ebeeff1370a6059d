<!-- The devices of a map, and the names of their coordinates if these are unusual. -->
<script lang="ts">
  import type { EditorProps, MapWidget } from '../../lib/dashboards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { widget = $bindable(), where, deviceType }: EditorProps<MapWidget> = $props();
</script>

<div class="fields"><Devices bind:devices={widget.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  <Reading bind:name={widget.latitude} label="Latitude" placeholder="automatic" {where} />
  <Reading bind:name={widget.longitude} label="Longitude" placeholder="automatic" {where} />
  <label class="row"
    ><input
      type="checkbox"
      bind:checked={() => widget.tracks ?? false, (isOn) => (widget.tracks = isOn || undefined)}
    /> Show tracks</label
  >
</div>

<style>
  .row {
    min-height: 30px;
  }
</style>
