<!-- The devices and the lowest severity of an alarm list. -->
<script lang="ts">
  import { ALL_SEVERITIES, SEVERITIES } from '../../lib/alarm';
  import type { AlarmsTile, EditorProps } from '../../lib/boards';
  import Devices from './Devices.svelte';

  let { tile = $bindable(), deviceType }: EditorProps<AlarmsTile> = $props();
</script>

<div class="fields"><Devices bind:devices={tile.devices} usual={deviceType ? 'the chosen one' : undefined} /></div>
<div class="fields">
  <label class="field"
    >Lowest severity
    <select bind:value={() => tile.severity ?? 'low', (severity) => (tile.severity = severity)}
      >{#each ALL_SEVERITIES as severity (severity)}<option>{SEVERITIES[severity]}</option>{/each}</select
    >
  </label>
</div>
