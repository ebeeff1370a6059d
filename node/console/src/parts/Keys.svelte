<!-- All keys that work on the page that is shown. -->
<script lang="ts">
  import { keys } from '../lib/keys.svelte';

  let dialog = $state<HTMLDialogElement>();
  export const open = () => dialog?.showModal();
  const ALWAYS = [
    ['Ctrl K', 'find anything'],
    ['Tab', 'move to the next control'],
  ] as const;
</script>

<dialog
  bind:this={dialog}
  aria-label="Keyboard shortcuts"
  onclick={(event) => event.target === dialog && dialog?.close()}
>
  <h2>Keyboard shortcuts</h2>
  <dl>
    {#each ALWAYS as [key, does] (key)}<dt><kbd>{key}</kbd></dt>
      <dd>{does}</dd>{/each}
    {#each keys.all as key (key)}<dt><kbd>{key.key.toUpperCase()}</kbd></dt>
      <dd>{key.does}</dd>{/each}
  </dl>
  <div class="row">
    <label class="row grow"
      ><input type="checkbox" checked={keys.letters} onchange={() => keys.toggleLetters()} /> Enable single-key shortcuts</label
    >
    <button class="btn" onclick={() => dialog?.close()}>Close</button>
  </div>
</dialog>

<style>
  dialog {
    width: min(460px, calc(100vw - 32px));
    margin: 12vh auto auto;
    padding: 18px 20px;
    border: 1px solid var(--edge);
    border-radius: 10px;
    background: var(--panel);
    color: var(--ink);
    box-shadow: 0 24px 64px #0d131140;
  }
  dialog::backdrop {
    background: #0d131155;
  }
  dl {
    display: grid;
    grid-template-columns: 72px 1fr;
    gap: 6px 12px;
    margin: 12px 0 18px;
  }
  dd {
    margin: 0;
    color: var(--ink2);
  }
  kbd {
    font: 12px/18px var(--sans);
    padding: 1px 6px;
    border: 1px solid var(--edge);
    border-radius: 4px;
  }
</style>
