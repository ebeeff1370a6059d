<!-- One reading of one device. The fields belong into an element of the class `fields`. -->
<script lang="ts">
  import type { Named } from '../../lib/dashboards';
  import Reading from './Reading.svelte';
  import Sender from './Sender.svelte';

  let { source = $bindable(), chosen }: { source: Named; chosen: string } = $props();
</script>

<Sender bind:device={source.device} bind:module={source.module} {chosen} />
<Reading
  bind:name={() => source.reading, (name) => (source.reading = name ?? '')}
  device={source.device || chosen}
  module={source.module}
/>
