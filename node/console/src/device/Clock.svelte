<!-- Where the times of a device's readings come from, and how far its clock is off. -->
<script lang="ts">
  import type { DeviceClock } from '../gen/drover/admin/v1/readings_pb';
  import { length, SECOND, time } from '../lib/time.svelte';

  let { clock, measured }: { clock: DeviceClock; measured: number | undefined } = $props();
  const SOURCES: Record<string, string> = {
    'device-type': 'the member that the device type names',
    body: 'the message body',
    'creation-time': 'the property iothub-creation-time-utc',
  };

  const offset = $derived.by(() => {
    if (clock.offsetMs === undefined) return '';
    const ms = Number(clock.offsetMs);
    if (Math.abs(ms) < 2 * SECOND) return 'The device’s clock agrees with the hub’s.';
    return `The device’s clock is ${length(Math.abs(ms))} ${ms > 0 ? 'ahead' : 'behind, or its sample was delayed'}.`;
  });
</script>

<p class="dim">
  {#if measured !== undefined}Last measured at {time(measured, 'exact')}.{/if} Times come from {SOURCES[clock.source] ??
    'the hub’s clock'}. {offset}
</p>

<style>
  p {
    margin-top: 4px;
    font-size: 12px;
  }
</style>
