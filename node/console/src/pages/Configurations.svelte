<!-- The configurations, the highest priority first, and how many devices have each. -->
<script lang="ts">
  import Configuration from '../jobs/Configuration.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { count, counted, short, verb } from '../lib/text';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const name = $derived(route.parts[1] ?? ''),
    isOne = $derived(Boolean(name || route.get('new')));
  const found = loaded((signal) => (isOne ? undefined : hub.configurations.listConfigurations({}, { signal })));
  const all = $derived(
    (found.value?.configurations ?? [])
      .map(({ definition, targeted, applied }) => {
        const { devices, priority, desired } = JSON.parse(definition?.document ?? '{}') as {
          devices?: string;
          priority?: number;
          desired: object;
        };
        return { name: definition?.name ?? '', devices, priority: priority ?? 0, desired, targeted, applied };
      })
      .sort((a, b) => b.priority - a.priority),
  );

  const answer = $derived.by(() => {
    if (!found.value) return found.error ? 'The configurations could not be loaded.' : '';
    if (!all.length) return 'No configurations yet.';
    const twins = all.reduce((sum, { applied }) => sum + Number(applied), 0);
    return `${counted(all.length, 'configuration')} ${verb(all.length, 'is', 'are')} applied to ${counted(twins, 'twin')}.`;
  });
</script>

{#if isOne}
  {#key name}<Configuration {name} />{/key}
{:else}
  <Head {answer}>
    {#snippet detail()}A configuration sets desired properties of all devices that match, including devices that are
      added later.{/snippet}
    {#snippet actions()}{#if session.may('service-connect')}<a class="btn go" href="/configurations?new=1"
          >New configuration</a
        >{/if}{/snippet}
  </Head>
  <Problem error={found.error} again={() => found.again()} />
  {#if all.length}
    <div class="scroll">
      <table>
        <thead
          ><tr
            ><th>Configuration</th><th>Target</th><th>Desired properties</th><th class="num">Priority</th><th
              class="num">Matching</th
            ><th class="num">Applied</th></tr
          ></thead
        >
        <tbody
          >{#each all as each (each.name)}
            <tr>
              <td><a href="/configurations/{encodeURIComponent(each.name)}"><b>{short(each.name, 50)}</b></a></td>
              <td class="mono mid">{short(each.devices || 'no device', 50)}</td>
              <td class="mono mid">{short(JSON.stringify(each.desired), 50)}</td>
              <td class="num">{count(each.priority)}</td>
              <td class="num">{count(each.targeted)}</td>
              <td class="num">{count(each.applied)}</td>
            </tr>
          {/each}</tbody
        >
      </table>
    </div>
  {/if}
{/if}
