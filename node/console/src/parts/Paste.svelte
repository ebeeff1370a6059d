<!-- Text to paste elsewhere, with a button that copies it. -->
<script lang="ts">
  import { session } from '../lib/session.svelte';
  import { SECOND } from '../lib/time.svelte';

  let { text, label = 'Copy', line = false }: { text: string; label?: string; line?: boolean } = $props();
  let isCopied = $state(false);

  async function copy() {
    await navigator.clipboard.writeText(text);
    isCopied = true;
    setTimeout(() => (isCopied = false), 2 * SECOND);
  }
</script>

{#if line}
  {#if !(session.isViewer && label === 'Copy as command')}
    <button type="button" class="btn bare" title={text} onclick={copy}>{isCopied ? 'Copied' : label}</button>
  {/if}
{:else}
  <div class="paste">
    <!-- It scrolls, so the keyboard must reach it. -->
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
    <pre tabindex="0">{text}</pre>
    <button type="button" class="btn" onclick={copy}>{isCopied ? 'Copied' : label}</button>
  </div>
{/if}

<style>
  .paste {
    position: relative;
    min-width: 0;
  }
  pre {
    padding: 12px 84px 12px 14px;
    background: var(--sunk);
    border-radius: 8px;
    overflow: auto;
    line-height: 19px;
  }
  .paste .btn {
    position: absolute;
    top: 8px;
    right: 8px;
  }
</style>
