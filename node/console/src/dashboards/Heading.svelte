<!-- The first line of a widget: its name, and at the right a note or an action. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { short } from '../lib/text';

  let { text, href, children }: { text: string; href?: string; children?: Snippet } = $props();
</script>

<div class="row heading">
  <h2 class="grow cut">
    {#if href}<a {href}>{short(text)}</a>{:else}{short(text)}{/if}
  </h2>
  {@render children?.()}
</div>

<style>
  .heading {
    min-height: 28px;
  }
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
