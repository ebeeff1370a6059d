<!-- The devices and the reading of a mean and range. -->
<script lang="ts">
  import type { EditorProps, FleetWidget } from '../../lib/dashboards';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { widget = $bindable(), where, deviceType }: EditorProps<FleetWidget> = $props();
</script>

<div class="fields"><Devices bind:devices={widget.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields"><Reading bind:name={() => widget.reading, (name) => (widget.reading = name ?? '')} {where} /></div>
