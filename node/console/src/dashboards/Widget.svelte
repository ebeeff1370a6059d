<!-- One widget of a dashboard. Its component is loaded when it is needed, and a widget that fails leaves the others alone. -->
<script lang="ts">
  import { whereOf, type Widget } from '../lib/dashboards';
  import Problem from '../parts/Problem.svelte';
  import Heading from './Heading.svelte';
  import { namesInput, resolve, type Sender } from './inputs';
  import { chosenAsset } from './inputs.svelte';
  import { componentOf, kindOf } from './kinds';

  let { widget, deviceType, chosen, height }: { widget: Widget; deviceType: string; chosen: string; height: number } =
    $props();
  const loading = $derived(componentOf(widget.show ?? 'chart'));
  const asset = chosenAsset();
  const { widget: shown, problems = [] } = $derived<{ widget?: Widget; problems?: string[] }>(
    namesInput(widget) ? (asset.inputs ? resolve(widget, chosen, asset.inputs) : {}) : { widget },
  );
  const { device, module } = $derived((shown ?? {}) as Sender);
</script>

{#await loading then Shown}
  <svelte:boundary onerror={(error) => reportError(error)}>
    {#key `${deviceType} ${chosen} ${device} ${module}`}
      {#if shown}<Shown widget={shown} {chosen} where={whereOf(widget, deviceType)} {height} />
      {:else}<Heading text={widget.label || kindOf(widget).name} /><Problem error={asset.error} />{/if}
    {/key}
    {#each problems as problem (problem)}<p class="note" role="status">{problem}</p>{/each}
    {#snippet failed()}<p class="note" role="alert">This widget has failed. Reload the page.</p>{/snippet}
  </svelte:boundary>
{:catch}
  <p class="note" role="alert">This widget failed to load: the node is unreachable or was upgraded. Reload the page.</p>
{/await}
