<!-- Links from the page of a device to the dashboards of its type. -->
<script lang="ts">
  import { address, dashboards } from '../lib/dashboards';
  import { loaded } from '../lib/loaded.svelte';

  let { deviceType, device }: { deviceType: string; device: string } = $props();
  const SHOWN = 4;
  const all = loaded(dashboards.list);
</script>

{#each all.value?.filter((dashboard) => dashboard.deviceType === deviceType).slice(0, SHOWN) ?? [] as { name } (name)}
  <a class="btn bare" href={address(name, device)}>Dashboard {name}</a>
{/each}
