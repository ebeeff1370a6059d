<!-- Values of a device at two times, side by side. -->
<script lang="ts">
  import type { Difference } from '../gen/drover/admin/v1/past_pb';
  import { short } from '../lib/text';

  let { all, before, after }: { all: Difference[]; before: string; after: string } = $props();
</script>

{#snippet cell(value: string | undefined)}<td class={value === undefined ? 'dim' : 'mono'}>{short(value ?? 'not there', 400)}</td>{/snippet}

{#if all.length}
  <table>
    <thead><tr><th>What</th><th>{before}</th><th>{after}</th></tr></thead>
    <tbody>{#each all as each (each.path)}<tr><td class="mono mid">{short(each.path.replace(/^properties\./, ''))}</td>{@render cell(each.before)}{@render cell(each.after)}</tr>{/each}</tbody>
  </table>
{/if}

<style>
  table { table-layout: fixed; }
  th, td { white-space: normal; overflow-wrap: anywhere; padding-block: 5px; }
</style>
