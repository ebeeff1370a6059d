<!-- Puts the chart of a reading on the Overview or on dashboards, and takes it off again. -->
<script lang="ts">
  import { address, dashboards, type Dashboard, type Named, type Widget } from '../lib/dashboards';
  import { loaded } from '../lib/loaded.svelte';
  import { short } from '../lib/text';
  import { watched } from '../lib/watched.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';
  import New from './New.svelte';

  let { widget }: { widget: Named & { device: string } } = $props();
  const all = loaded(dashboards.list);
  let error = $state.raw<unknown>();
  const isIt = (other: Widget) =>
    'device' in other &&
    'reading' in other &&
    !('lines' in other) &&
    other.device === widget.device &&
    other.module === widget.module &&
    other.reading === widget.reading;
  const does = (isOn: boolean) => (isOn ? 'Remove' : 'Add');

  async function toggle(dashboard: Dashboard) {
    error = undefined;
    const widgets = dashboard.widgets.some(isIt)
      ? dashboard.widgets.filter((each) => !isIt(each))
      : [...dashboard.widgets, widget];
    await dashboards.put({ ...dashboard, widgets }).catch((failure: unknown) => (error = failure));
    all.again();
  }
</script>

<section class="panel" aria-label="Watch this reading">
  <ul>
    {#if !widget.module}
      <li class="row">
        <a class="grow cut" href="/">Overview, in this browser</a>
        <button
          type="button"
          class="btn bare"
          onclick={() => watched.toggle({ device: widget.device, name: widget.reading })}
          >{does(watched.has(widget.device, widget.reading))}</button
        >
      </li>
    {/if}
    {#each all.value ?? [] as dashboard (dashboard.name)}
      <li class="row">
        <a class="grow cut" href={address(dashboard.name)}>{short(dashboard.title || dashboard.name)}</a><Act
          needs="service-connect"
          fleet={dashboard.shared}
          bare
          press={() => toggle(dashboard)}>{does(dashboard.widgets.some(isIt))}</Act
        >
      </li>
    {/each}
  </ul>
  <Problem error={error ?? all.error} />
  <New widgets={[widget]} made={() => all.again()} />
</section>

<style>
  section {
    max-width: 440px;
    margin: 8px 0 0 auto;
    padding-top: 8px;
  }
  ul {
    margin-bottom: 12px;
  }
  li {
    min-height: 36px;
    border-bottom: 1px solid var(--line);
  }
</style>
