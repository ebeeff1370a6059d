<!-- One reading, setting, member or command in the form of a type. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    noun: string;
    name: string;
    /** What the hub says about it. */
    problem?: string;
    remove: () => void;
    children: Snippet;
  }
  let { noun, name = $bindable(), problem = '', remove, children }: Props = $props();
  const id = $props.id();
  const label = $derived(`${noun} ${name.trim() || 'without a name'}`);
  let group = $state<HTMLElement>();

  function leave() {
    // The focus moves to the button that adds a row.
    group?.parentElement?.querySelector<HTMLElement>(':scope > p > button')?.focus();
    remove();
  }
  const focusIfNew = (field: HTMLInputElement) => void (name || field.focus());
</script>

<div class="one" role="group" aria-label={label} aria-describedby={problem ? id : undefined} bind:this={group}>
  <label class="field">Name <input class="mono" bind:value={name} required spellcheck="false" use:focusIfNew /></label>
  {@render children()}
  <button type="button" class="btn bare" aria-label="Remove {label}" onclick={leave}>Remove</button>
  {#if problem}<p class="note whole" role="alert" {id}><b>{problem}</b></p>{/if}
</div>

<style>
  .one {
    display: flex;
    flex-wrap: wrap;
    align-items: end;
    gap: 8px;
    padding: 10px 0;
    border-top: 1px solid var(--line);
  }
  .one :global(.field) {
    flex: 1 1 130px;
  }
  .one :global(.field.narrow) {
    flex: 1 1 76px;
  }
  .one :global(.whole) {
    flex: 1 1 100%;
    min-width: 0;
  }
  .one :global(label.row) {
    min-height: 30px;
  }
</style>
