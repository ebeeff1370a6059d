<!-- Offers conditions on the geofences of the hub. Without geofences it shows nothing. -->
<script lang="ts">
  import { loaded } from '../lib/loaded.svelte';
  import { definitions } from '../lib/rules.svelte';

  let { when = $bindable() }: { when: string } = $props();
  const geofences = loaded(() => definitions('geofence'));

  function add({ currentTarget: select }: { currentTarget: HTMLSelectElement }) {
    const before = /\bor\b/i.test(when) ? `(${when})` : when.trim();
    when = before ? `${before} AND ${select.value}` : select.value;
    select.value = '';
  }
</script>

{#if geofences.value?.length}
  <select class="input" aria-label="Add a condition on a geofence" onchange={add}>
    <option value="">Add a geofence…</option>
    {#each geofences.value as { name } (name)}
      <option value="NOT INSIDE('{name}')">leaves {name}</option>
      <option value="INSIDE('{name}')">enters {name}</option>
      <option value="DISTANCE('{name}') > 500">is more than 500 m from {name}</option>
    {/each}
  </select>
{/if}

<style>
  select {
    width: auto;
    max-width: 100%;
    margin-top: 4px;
  }
</style>
