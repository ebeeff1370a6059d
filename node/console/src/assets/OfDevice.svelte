<!-- Links from the page of a device to the assets that name it. It reads one page of assets, and tests no condition. -->
<script lang="ts">
  import { hub, NO_SECRETS } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { short } from '../lib/text';
  import { address, ASSET, idsOf, type AssetDocument } from './assets';

  let { id }: { id: string } = $props();
  const SHOWN = 4;
  const page = loaded((signal) =>
    hub.definitions.listDefinitions({ kind: ASSET, pageSize: 200 }, { signal, headers: NO_SECRETS }),
  );
  const holders = $derived(
    (page.value?.definitions ?? [])
      .map(({ name, document }) => ({ name, ...(JSON.parse(document) as AssetDocument) }))
      .filter(({ inputs = {} }) => Object.values(inputs).some((input) => idsOf(input).includes(id))),
  );
</script>

{#each holders.slice(0, SHOWN) as { name, label } (name)}
  <a class="btn bare" href={address(name)}>Part of {short(label || name, 30)}</a>
{/each}
