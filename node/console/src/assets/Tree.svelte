<!-- The assets as nested lists of links, each with its main values and the open alarms at and below it. -->
<script lang="ts">
  import { SvelteMap } from 'svelte/reactivity';

  import type { Asset } from '../gen/drover/admin/v1/assets_pb';
  import type { Severity } from '../lib/alarm';
  import { loaded } from '../lib/loaded.svelte';
  import { modelOfType } from '../lib/model';
  import { mainOf, meaningOf } from '../lib/readings';
  import { count, counted, short } from '../lib/text';
  import Mark from '../parts/Mark.svelte';
  import { address, amount, isGap, labelOf, reach } from './assets';

  let { all, chosen, at }: { all: Map<string, Asset>; chosen: string; at: number } = $props();
  const OPEN_MAX = 100,
    LISTED = 200,
    VALUES = 3,
    LATE_S = 10;
  const toggled = new SvelteMap<string, boolean>();
  let search = $state('');
  const part = $derived(search.trim().toLowerCase());
  const above = $derived(reach(all, chosen, 'parents'));
  const roots = $derived(
    [...all.values()].filter(({ name, label, parents }) =>
      part ? `${name} ${label}`.toLowerCase().includes(part) : !parents.some((parent) => all.has(parent)),
    ),
  );
  const models = loaded(async () => {
    void at;
    const types = new Set([...all.values()].map(({ deviceType }) => deviceType).filter(Boolean));
    return new Map(await Promise.all([...types].map(async (type) => [type, await modelOfType(type)] as const)));
  });

  function values(asset: Asset): string {
    const model = models.value?.get(asset.deviceType),
      current = asset.readings.filter(({ name }) => !model || model.meanings.has(name)),
      main = mainOf(current, model?.main);
    return [...new Set([...(main ? [main] : []), ...current])]
      .slice(0, chosen ? 1 : VALUES)
      .map(
        (it) =>
          `${meaningOf(it.name, new Map(), model?.meanings).label} ${isGap(asset, it, model) ? 'has no value' : short(amount(it, model), 30)}`,
      )
      .join(' · ');
  }
</script>

{#snippet level(assets: Asset[])}
  <ul>
    {#each assets
      .toSorted((a, b) => labelOf(a).localeCompare(labelOf(b), 'en', { numeric: true }))
      .slice(0, LISTED) as asset (asset.name)}
      {@const children = part ? [] : asset.children.flatMap((name) => all.get(name) ?? [])}
      {@const isOpen = toggled.get(asset.name) ?? (all.size <= OPEN_MAX || above.has(asset.name))}
      <li>
        <div class="row line" class:chosen={asset.name === chosen}>
          {#if children.length}<button
              type="button"
              class="fold"
              aria-expanded={isOpen}
              aria-label="Assets in {labelOf(asset)}"
              onclick={() => toggled.set(asset.name, !isOpen)}>{isOpen ? '▾' : '▸'}</button
            >{:else}<span class="fold"></span>{/if}
          <div class="grow">
            <a class="cut" href={address(asset.name)} aria-current={asset.name === chosen ? 'true' : undefined}
              >{labelOf(asset)}</a
            >
            <p class="mid cut">{values(asset)}</p>
          </div>
          {#if asset.problems.length}<span class="pill">Problem</span>
          {:else if asset.missingCount}<span class="pill">{count(asset.missingCount)} missing</span>
          {:else if asset.lagSeconds > LATE_S}<span class="pill">Behind</span>{/if}
          {#if asset.openAlarms}<span class="row" role="img" aria-label={counted(asset.openAlarms, 'open alarm')}
              ><Mark severity={Math.min(4, 5 - asset.severity) as Severity} size={14} label={false} />{count(
                asset.openAlarms,
              )}</span
            >{/if}
        </div>
        {#if isOpen && children.length}<div class="below">{@render level(children)}</div>{/if}
      </li>
    {/each}
    {#if assets.length > LISTED}<li class="dim">{count(assets.length - LISTED)} more. Search for them.</li>{/if}
  </ul>
{/snippet}

<nav aria-label="Tree of assets">
  {#if all.size > 10}<input
      class="input"
      type="search"
      aria-label="Search assets"
      placeholder="Search assets"
      bind:value={search}
    />{/if}
  {#if roots.length}{@render level(roots)}{:else}<p class="dim">No asset matches.</p>{/if}
</nav>

<style>
  input {
    margin-bottom: 8px;
  }
  .line {
    padding: 3px 8px 3px 0;
    border-radius: 6px;
    gap: 4px;
  }
  .chosen {
    background: var(--wash);
  }
  a {
    display: block;
    line-height: 24px;
    font-weight: 600;
  }
  a:hover {
    text-decoration: underline;
  }
  .fold {
    flex: none;
    align-self: start;
    width: 24px;
    height: 24px;
    padding: 0;
    border: 0;
    background: none;
  }
  button {
    cursor: pointer;
  }
  .below {
    margin-left: 11px;
    border-left: 1px solid var(--line);
  }
</style>
