<!-- Tags as rows of a name and a value. `tagPatch` turns them into JSON. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import type { TagRow } from '../lib/tags';

  /** `children`: further buttons. */
  let { rows = $bindable(), children }: { rows: TagRow[]; children?: Snippet } = $props();
  let hasAdded = false;

  function add() {
    hasAdded = true;
    rows.push({ name: '', text: '' });
  }
  const focusIfAdded = (field: HTMLInputElement) => void (hasAdded && field.focus());
</script>

<div class="tags">
  {#each rows as row, i (row)}
    <div class="row">
      <input
        class="input mono"
        aria-label="Name of tag {i + 1}"
        placeholder="site"
        spellcheck="false"
        bind:value={row.name}
        use:focusIfAdded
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
    <button type="button" class="btn" onclick={add}>Add a tag</button>
    {@render children?.()}
  </p>
  <p class="dim">3 is a number, and "3" is a text. A name such as place.hall makes a group.</p>
</div>

<style>
  .tags {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 8px;
  }
  input {
    flex: 1;
    min-width: 0;
  }
</style>
