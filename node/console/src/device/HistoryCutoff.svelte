<!-- Moves a device to another customer: one new tag, and a history cutoff for all scopes. -->
<script lang="ts">
  import Sheet from '../assets/Sheet.svelte';
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import { tagPatch } from '../lib/tags';

  let { subject, close }: { subject: Subject; close: () => void } = $props();
  let name = $state('');
  let text = $state('');

  async function save() {
    await hub.twins.setHistoryCutoff({ deviceId: subject.id, tags: tagPatch([], [{ name, text }]) });
    subject.changed();
    close();
  }
</script>

<Sheet label="Change customer" action="Move with a history cutoff" {save} {close}>
  <div class="row">
    <input
      class="input mono"
      aria-label="Tag that names the customer"
      placeholder="customer"
      spellcheck="false"
      required
      bind:value={name}
    />
    <input class="input" aria-label="New customer" placeholder="Polar" spellcheck="false" required bind:value={text} />
  </div>
  <p class="dim">
    Users with a scope will see nothing that this device, its modules and its children did before now. Users without a
    scope keep the whole history. Reported properties, waiting commands and retained messages are removed. This cannot
    be undone.
  </p>
</Sheet>

<style>
  input {
    flex: 1;
    min-width: 0;
  }
</style>
