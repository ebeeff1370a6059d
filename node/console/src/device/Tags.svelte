<!-- The tags of a twin as fields. Only the changed ones are sent, so it keeps what others have changed meanwhile. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import Sheet from '../assets/Sheet.svelte';
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import { tagPatch, tagRows } from '../lib/tags';
  import { parse } from '../lib/twin';

  let { subject, asJson, close }: { subject: Subject; asJson: () => void; close: () => void } = $props();
  const before = untrack(() => tagRows(parse(subject.twin?.tags)));
  let rows = $state(before.length ? structuredClone(before) : [{ name: '', text: '' }]);

  async function save() {
    const tags = tagPatch(before, rows);
    if (tags !== '{}') await hub.twins.patchTwin({ deviceId: subject.id, moduleId: subject.module, tags });
    subject.changed();
    close();
  }
  const focusIfNew = (field: HTMLInputElement, name: string) => void (name || field.focus());
</script>

<Sheet label="Tags" action="Save tags" {save} {close}>
  {#each rows as row, i (row)}
    <div class="row">
      <input
        class="input mono"
        aria-label="Name of tag {i + 1}"
        placeholder="site"
        spellcheck="false"
        bind:value={row.name}
        use:focusIfNew={row.name}
      />
      <input
        class="input"
        aria-label="Value of tag {row.name || i + 1}"
        placeholder="North"
        spellcheck="false"
        bind:value={row.text}
      />
      <button
        type="button"
        class="btn bare"
        aria-label="Remove tag {row.name || i + 1}"
        onclick={() => rows.splice(i, 1)}>Remove</button
      >
    </div>
  {/each}
  <p class="row">
    <button type="button" class="btn" onclick={() => rows.push({ name: '', text: '' })}>Add a tag</button>
    <button type="button" class="btn bare" onclick={asJson}>Edit as JSON</button>
  </p>
  <p class="dim">3 is a number, and "3" is a text. A name such as place.hall makes a group.</p>
</Sheet>

<style>
  input {
    flex: 1;
    min-width: 0;
  }
</style>
