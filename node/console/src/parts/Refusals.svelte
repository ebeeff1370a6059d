<!-- Why messages of a device never came: what the nodes have refused lately. The id need not exist. -->
<script lang="ts">
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { counted, short } from '../lib/text';
  import { ms, range, time } from '../lib/time.svelte';

  interface Props {
    device: string;
    module?: string;
    /** Another one asks again. */
    version?: number;
  }
  let { device, module = '', version }: Props = $props();
  const found = loaded(
    (signal) => (void version, hub.past.listDeviceProblems({ deviceId: device, moduleId: module }, { signal })),
  );
  const problems = $derived(
    (found.value?.problems ?? []).filter(
      ({ first, last }) => (ms(last) ?? 0) >= range.start && (ms(first) ?? 0) <= range.end,
    ),
  );
</script>

{#each problems as { node, reason, count, last, address }, i (i)}
  <!-- A problem without an address is one that the hub has found itself, and no refused request. -->
  {@const isRefusal = address !== '0.0.0.0'}
  <p class="note">
    <b>{isRefusal ? 'Refused' : 'Noticed'}{session.isViewer ? '' : ` by node ${node}`}: {short(reason, 400)}.</b>
    {counted(Number(count), 'time')}, last at {time(ms(last) ?? 0, 'exact')}{isRefusal ? `, from ${address}` : ''}.
  </p>
{/each}

<style>
  p {
    margin: 12px 0;
    overflow-wrap: anywhere;
  }
</style>
