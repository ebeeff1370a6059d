<!-- A member of an input, with its latest values. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import type { Asset } from '../gen/drover/admin/v1/assets_pb';
  import { Newest } from '../lib/newest.svelte';
  import { mainOf, numberOf } from '../lib/readings';
  import { device } from '../lib/route.svelte';
  import { short } from '../lib/text';
  import { ms } from '../lib/time.svelte';
  import Age from '../parts/Age.svelte';
  import None from '../parts/None.svelte';
  import { address, amount, labelOf } from './assets';

  let { id, asset, isMissing, children }: { id: string; asset?: Asset; isMissing: boolean; children: Snippet } =
    $props();
  const newest = new Newest(() => ({ device: id }));
  $effect(() => newest.follow());
  const main = $derived(mainOf(newest.readings, newest.model?.main));
  const shown = $derived(
    [...new Set([...(main ? [main] : []), ...newest.readings])]
      .filter(({ value }) => numberOf(value) !== undefined)
      .slice(0, 3),
  );
</script>

<li class="row">
  <a class="btn bare" href={asset ? address(id) : device(id)}>{short(asset ? labelOf(asset) : id, 30)}</a>
  {#if isMissing}<span class="pill">Missing</span>{/if}
  <span class="grow mid">
    {shown.map((it) => `${newest.meaning(it.name).label} ${short(amount(it, newest.model), 30)}`).join(' · ') ||
      newest.problem}
    {#if !shown.length && !newest.problem && !asset}<None>No readings</None>{/if}
    {#if main}<span class="dim">· <Age at={ms(main.time) ?? 0} ago /></span>{/if}
  </span>
  {@render children()}
</li>

<style>
  li {
    flex-wrap: wrap;
    gap: 0 8px;
  }
  .grow {
    flex-basis: 100px;
    overflow-wrap: anywhere;
  }
  .dim {
    white-space: nowrap;
  }
</style>
