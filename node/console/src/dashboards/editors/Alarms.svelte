<!-- The devices and the lowest severity of an alarm list. -->
<script lang="ts">
  import { ALL_SEVERITIES, SEVERITIES } from '../../lib/alarm';
  import type { AlarmsWidget, EditorProps } from '../../lib/dashboards';
  import Devices from './Devices.svelte';

  let { widget = $bindable(), deviceType }: EditorProps<AlarmsWidget> = $props();
</script>

<div class="fields"><Devices bind:devices={widget.devices} usual={deviceType ? 'the chosen one' : undefined} /></div>
<div class="fields">
  <label class="field"
    >Lowest severity
    <select bind:value={() => widget.severity ?? 'low', (severity) => (widget.severity = severity)}
      >{#each ALL_SEVERITIES as severity (severity)}<option>{SEVERITIES[severity]}</option>{/each}</select
    >
  </label>
</div>
