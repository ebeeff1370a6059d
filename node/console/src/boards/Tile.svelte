<!-- One reading on a board: as a chart, or as its last value with its course. -->
<script lang="ts">
  import type { Tile } from '../lib/boards';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { unitOf, valuesOf } from '../lib/readings';
  import Trend from '../parts/Trend.svelte';

  let { tile }: { tile: Tile } = $props();
  const { device, module = '', reading } = $derived(tile);
  const newest = loaded((signal) => hub.readings.getNewestReadings({ deviceId: device, moduleId: module }, { signal }));
</script>

<Trend {device} {module} name={reading} heading={tile.label} unit={unitOf(reading, valuesOf(newest.value?.readings ?? []))} figure={tile.show === 'figure'} />
