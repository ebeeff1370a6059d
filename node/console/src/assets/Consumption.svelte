<!-- The consumption of the devices in an asset, stacked by the assets directly below it. Without an asset: by the assets at the top. -->
<script lang="ts">
  import Bars from '../dashboards/widgets/Consumption.svelte';
  import type { Asset } from '../gen/drover/admin/v1/assets_pb';
  import { naming } from '../lib/actions';
  import type { ConsumptionWidget } from '../lib/dashboards';
  import { listed } from '../lib/condition';
  import { loaded } from '../lib/loaded.svelte';
  import { both, quoted } from '../lib/query';
  import { definitions } from '../lib/rules.svelte';
  import Problem from '../parts/Problem.svelte';
  import { labelOf, listAssets, reach, TYPE, type TypeDocument } from './assets';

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

  /** A device counts once. One that several parts have counts for none of them. */
  function ownersOf(all: Map<string, Asset>): Map<string, string> {
    const devices = (name: string) =>
      (all.get(name)?.inputs ?? []).flatMap(({ members }) => members).filter((id) => !all.has(id));
    const parts = [...all.values()].filter(({ parents }) =>
      asset ? parents.includes(asset) : !parents.some((parent) => all.has(parent)),
    );
    const owners = new Map<string, string>();
    for (const part of parts)
      for (const id of new Set([...reach(all, part.name, 'children')].flatMap(devices)))
        owners.set(id, owners.has(id) ? 'Shared' : labelOf(part));
    for (const id of devices(asset)) if (!owners.has(id)) owners.set(id, id);
    return owners;
  }
  const owners = loaded(async (signal) => ownersOf((await listAssets(signal, true)).all));
  const types = $derived(`tags.deviceType IN [${(counters.value?.get(reading) ?? []).map(quoted).join(', ')}]`);
  const ids = $derived(naming([...(owners.value?.keys() ?? [])]));
  /** A condition has at most 8,192 characters. Beyond that, the hub reads all meters, and the widget picks from them. */
  const where = $derived(both(types, ids.length + types.length < 8_000 ? ids : ''));
</script>

<section aria-label="Consumption">
  <Problem error={counters.error ?? owners.error} />
  {#if counters.value && !reading}<p class="dim">
      No device type has a counter. Select Counter in the form of the meters' type.
    </p>
  {:else if owners.value?.size === 0}<p class="dim">There is no device here yet. Add the meters as an input.</p>
  {:else if reading && owners.value}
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
      widget={{ show: 'consumption', reading, per, by: 'deviceId' }}
      {where}
      owners={owners.value}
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
