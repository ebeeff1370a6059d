<!-- What went wrong, what is still true, and what to do. The code is for those who look. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';

  import { codeOf, reason } from '../lib/hub.svelte';

  let { error, again }: { error: unknown; again?: () => void } = $props();
</script>

{#if error}
  <div class="note row" role="alert">
    <span class="grow" title={Code[codeOf(error)]}>{reason(error)}</span>
    {#if again}<button class="btn" onclick={again}>Retry</button>{/if}
  </div>
{/if}

<style>
  .note {
    margin: 12px 0;
    overflow-wrap: anywhere;
  }
</style>
