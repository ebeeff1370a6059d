<!-- One reading of one device. The fields belong into an element of the class `fields`. -->
<script lang="ts">
  import type { Named } from '../../lib/dashboards';
  import { memberOf } from '../inputs';
  import { chosenAsset } from '../inputs.svelte';
  import Reading from './Reading.svelte';
  import Sender from './Sender.svelte';

  let { source = $bindable(), chosen }: { source: Named; chosen: string } = $props();
  const asset = chosenAsset(),
    sender = $derived(source.input ? memberOf(asset.inputs, source.input) : source);
</script>

<Sender bind:device={source.device} bind:module={source.module} bind:input={source.input} {chosen} />
<Reading
  bind:name={() => source.reading, (name) => (source.reading = name ?? '')}
  device={sender?.device || chosen}
  module={sender?.module}
/>
