<!-- Values that a person enters elsewhere, each with a button that copies it. -->
<script lang="ts">
  import Paste from './Paste.svelte';

  let { settings }: { settings: [name: string, value: string][] } = $props();
</script>

<table>
  <tbody
    >{#each settings as [name, value] (name)}<tr
        ><th scope="row">{name}</th><td class="mono">{value}</td><td class="num"><Paste line text={value} /></td></tr
      >{/each}</tbody
  >
</table>

<style>
  table {
    table-layout: fixed;
  }
  th,
  td {
    white-space: normal;
    overflow-wrap: anywhere;
    border-top: 1px solid var(--line);
  }
  th {
    width: 28%;
  }
  .num {
    width: 56px;
  }
</style>
