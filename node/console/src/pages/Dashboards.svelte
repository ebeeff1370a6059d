<!-- Pages that people put together themselves: the list of them, or one. -->
<script lang="ts">
  import Dashboard from '../dashboards/Dashboard.svelte';
  import New from '../dashboards/New.svelte';
  import { address, dashboards } from '../lib/dashboards';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { counted, list, short, verb } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const name = $derived(route.parts[1] ?? '');
  const all = loaded(() => (name ? undefined : dashboards.list()));
  const answer = $derived.by(() => {
    if (!all.value) return all.error ? 'The dashboards could not be loaded.' : '';
    const { length } = all.value,
      widgets = all.value.flatMap(({ widgets }) => widgets);
    return length
      ? `${counted(length, 'dashboard')} ${verb(length, 'shows', 'show')} ${counted(widgets.length, 'widget')}.`
      : 'No dashboards yet.';
  });
</script>

{#if name}
  {#key name}<Dashboard {name} />{/key}
{:else}
  <Head {answer}>
    {#snippet detail()}A dashboard is a page of charts, tables, alarms, controls, drawings and maps. Create one here, or
      choose Watch on a device page.{/snippet}
  </Head>
  <Problem error={all.error} again={() => all.again()} />
  <ul>
    {#each all.value ?? [] as dashboard (dashboard.name)}
      <li>
        <div class="grow">
          <a class="cut" href={address(dashboard.name)}>{short(dashboard.title || dashboard.name)}</a>
          <p class="mid cut">
            <span class="mono">{dashboard.name}</span>&ensp;{dashboard.deviceType
              ? `for each device of the type ${dashboard.deviceType}`
              : list(
                  [...new Set(dashboard.widgets.flatMap((widget) => ('device' in widget && widget.device) || []))],
                  5,
                )}
          </p>
        </div>
        <span class="dim">changed {time(dashboard.changed)}</span>
      </li>
    {/each}
  </ul>
  <New made={(dashboard) => route.go(address(dashboard.name))} />
{/if}

<style>
  ul {
    margin-bottom: 16px;
  }
  li {
    display: flex;
    align-items: center;
    gap: 16px;
    min-height: 58px;
    border-bottom: 1px solid var(--line);
  }
  a {
    display: block;
    font-size: 14px;
    line-height: 24px;
    font-weight: 600;
  }
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
