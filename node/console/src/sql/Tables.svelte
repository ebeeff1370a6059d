<!-- The tables and their columns, from the catalog. -->
<script lang="ts">
  export interface Table {
    name: string;
    columns: { name: string; type: string }[];
  }
  let { tables, show }: { tables: Table[]; show: (table: string) => void } = $props();
</script>

<section>
  <h2>Tables</h2>
  {#each tables as { name, columns } (name)}
    <details>
      <summary class="mono">{name}</summary>
      <ul>
        {#each columns as column (column.name)}<li class="row">
            <span class="mono grow cut">{column.name}</span><span class="dim">{column.type}</span>
          </li>{/each}
      </ul>
      <button type="button" class="btn bare" aria-label="Show rows of {name}" onclick={() => show(name)}
        >Show rows</button
      >
    </details>
  {/each}
</section>

<style>
  h2 {
    margin-bottom: 4px;
  }
  details {
    border-top: 1px solid var(--line);
  }
  summary {
    padding: 4px 0;
    cursor: pointer;
  }
  summary::marker {
    color: var(--ink3);
  }
  ul {
    padding-left: 14px;
    font-size: 12px;
  }
  button {
    margin: 0 0 4px 9px;
  }
</style>
