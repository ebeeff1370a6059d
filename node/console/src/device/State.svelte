<!-- One text or boolean of a device over time, live. -->
<script lang="ts">
  import { Series } from '../lib/series.svelte';
  import Problem from '../parts/Problem.svelte';
  import States from '../parts/States.svelte';

  let {
    device,
    module,
    name,
    label,
    called,
    inset,
  }: Record<'device' | 'module' | 'name' | 'label', string> & { called?: Record<string, string>; inset: number } =
    $props();
  const POINTS = 300;
  const ids = $derived(JSON.stringify({ device, module, name }));
  /** Each new reading gives the props again. Only other ids ask the hub again. */
  const source = $derived(JSON.parse(ids) as { device: string; module: string; name: string });
  const series = new Series(
    () => source,
    () => POINTS,
  );
  $effect(() => series.follow(source));
</script>

<Problem error={series.error} />
<States {label} {called} {source} {series} {inset} />
