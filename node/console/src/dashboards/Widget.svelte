<!-- One widget of a dashboard. Its component is loaded when it is needed, and a widget that fails leaves the others alone. -->
<script lang="ts">
  import { whereOf, type Widget } from '../lib/dashboards';
  import { componentOf } from './kinds';

  let { widget, deviceType, chosen, height }: { widget: Widget; deviceType: string; chosen: string; height: number } =
    $props();
  const loading = $derived(componentOf(widget.show ?? 'chart'));
</script>

{#await loading then Shown}
  <svelte:boundary onerror={(error) => reportError(error)}>
    {#key `${deviceType} ${chosen}`}<Shown {widget} {chosen} where={whereOf(widget, deviceType)} {height} />{/key}
    {#snippet failed()}<p class="note" role="alert">This widget has failed. Reload the page.</p>{/snippet}
  </svelte:boundary>
{:catch}
  <p class="note" role="alert">This widget failed to load: the node is unreachable or was upgraded. Reload the page.</p>
{/await}
