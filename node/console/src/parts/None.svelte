<!-- Says that there is nothing, such as "No readings", but not while the page is still loading. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { loading } from '../lib/loaded.svelte';

  let { children }: { children: Snippet } = $props();
</script>

{#if loading.isOn}Loading…{:else}{@render children()}{/if}
