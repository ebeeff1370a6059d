<!-- Links from the page of a device to the boards of its type. -->
<script lang="ts">
  import { address, boards } from '../lib/boards';
  import { loaded } from '../lib/loaded.svelte';

  let { deviceType, device }: { deviceType: string; device: string } = $props();
  const SHOWN = 4;
  const all = loaded(boards.list);
</script>

{#each all.value?.filter((board) => board.deviceType === deviceType).slice(0, SHOWN) ?? [] as { name } (name)}
  <a class="btn bare" href={address(name, device)}>Board {name}</a>
{/each}
