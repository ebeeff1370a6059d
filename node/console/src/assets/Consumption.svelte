<!-- The consumption of the devices in an asset, stacked by the assets directly below it. Without an asset: by the assets at the top. -->
<script lang="ts">
  import Bars from '../dashboards/widgets/Consumption.svelte';
  import type { ConsumptionWidget } from '../lib/dashboards';
  import { listed } from '../lib/condition';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted } from '../lib/query';
  import { definitions } from '../lib/rules.svelte';
  import Problem from '../parts/Problem.svelte';
  import { labelOf, listAssets, TYPE, type TypeDocument } from './assets';

  let { asset = '' }: { asset?: string } = $props();
  let chosen = $state(''),
    per = $state<ConsumptionWidget['per']>('day');

  /** For each counter, the types that have it. */
  const counters = loaded(async () => {
    const found = new Map<string, string[]>();
    for (const { name: type, document } of await definitions(TYPE)) {
      const { every, readings = {} } = JSON.parse(document) as TypeDocument;
      for (const [name, { counter }] of Object.entries(readings))
        if (counter && !every) found.set(listed(name), [...(found.get(listed(name)) ?? []), type]);
    }
    return found;
  });
  const names = $derived([...(counters.value?.keys() ?? [])]);
  const reading = $derived(chosen || names[0] || '');

  const assets = loaded(async (signal) => (await listAssets(signal)).all);
  const labels = $derived(new Map([...(assets.value ?? [])].map(([name, it]) => [name, labelOf(it)])));
  const where = $derived(`tags.deviceType IN [${(counters.value?.get(reading) ?? []).map(quoted).join(', ')}]`);
</script>

<section aria-label="Consumption">
  <Problem error={counters.error ?? assets.error} />
  {#if counters.value && !reading}<p class="dim">
      No device type has a counter. Select Counter in the form of the meters' type.
    </p>
  {:else if reading}
    <div class="row">
      <label class="field"
        >Counter <select bind:value={() => reading, (name) => (chosen = name)}
          >{#each names as name (name)}<option value={name}>{name}</option>{/each}</select
        ></label
      >
      <label class="field"
        >One bar for each <select bind:value={per}
          >{#each ['hour', 'day', 'month'] as each (each)}<option value={each}>{each}</option>{/each}</select
        ></label
      >
    </div>
    <Bars
      widget={{ show: 'consumption', reading, per, by: 'asset' }}
      {where}
      tree={{ asset, labels }}
      chosen=""
      height={220}
    />
  {/if}
</section>

<style>
  section {
    margin: 8px 0 16px;
  }
</style>
