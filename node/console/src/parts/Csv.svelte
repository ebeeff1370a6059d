<!-- Saves the data of a chart or a table as a CSV file. The first row has the headings. -->
<script lang="ts">
  import { download, type Cell } from '../lib/csv';

  let { name, rows }: { name: string; rows: () => Cell[][] } = $props();
</script>

<button
  type="button"
  class="btn bare csv"
  aria-label="CSV of {name}"
  title="Download as CSV"
  onclick={() => download(name, rows())}
  ondblclick={(event) => event.stopPropagation()}>CSV</button
>

<style>
  button {
    min-height: 24px;
    font-size: 11px;
  }
  :global(.wall) button {
    display: none;
  }
</style>
