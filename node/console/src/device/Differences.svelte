<!-- Values of a device at two times, side by side. -->
<script lang="ts">
  import type { Difference } from '../gen/drover/admin/v1/past_pb';
  import { short } from '../lib/text';

  let { all, before, after }: { all: Difference[]; before: string; after: string } = $props();

  /** Values of the twin stay JSON. An alarm, the status and the connection are words. */
  function say(path: string, value: string): string {
    if (/^(tags|properties)\b/.test(path)) return value;
    const said = JSON.parse(value) as string | { severity?: string; text?: string };
    return typeof said === 'string' ? said : [said.severity, said.text].filter(Boolean).join(': ') || value;
  }
</script>

{#snippet cell(path: string, value: string | undefined)}<td class={value === undefined ? 'dim' : 'mono'}
    >{short(value === undefined ? 'not set' : say(path, value), 400)}</td
  >{/snippet}

{#if all.length}
  <table>
    <thead><tr><th>Property</th><th>{before}</th><th>{after}</th></tr></thead>
    <tbody
      >{#each all as each (each.path)}<tr
          ><td class="mono mid">{short(each.path.replace(/^properties\./, ''))}</td>{@render cell(
            each.path,
            each.before,
          )}{@render cell(each.path, each.after)}</tr
        >{/each}</tbody
    >
  </table>
{/if}

<style>
  table {
    table-layout: fixed;
  }
  th,
  td {
    white-space: normal;
    overflow-wrap: anywhere;
    padding-block: 5px;
  }
</style>
