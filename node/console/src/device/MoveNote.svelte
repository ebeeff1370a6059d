<!-- Says what another scope sees of a device after a change of its tags. -->
<script lang="ts">
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';

  let { subject, changed }: { subject: Subject; changed: string[] } = $props();
  const about = loaded((signal) => (subject.module ? undefined : hub.cluster.getHub({}, { signal })));
  const tag = $derived(about.value?.scopeTags.find((name) => changed.includes(name)));
</script>

{#if tag}
  <p class="note" role="status">
    A scope names the tag <code>{tag}</code>. A new scope does not see the time under another value. To remove the
    reported properties too, use <b>Change customer</b> on the tab Manage instead.
  </p>
{/if}
