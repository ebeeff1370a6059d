<!-- One campaign, live: its sentence, its phases, the gate's comparisons, its devices and its decisions. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';

  import { Campaigns } from '../lib/campaigns.svelte';
  import { codeOf, hub } from '../lib/hub.svelte';
  import { shell } from '../lib/query';
  import { counted, short, verb } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Paste from '../parts/Paste.svelte';
  import Problem from '../parts/Problem.svelte';
  import Controls from './Controls.svelte';
  import Devices from './Devices.svelte';
  import Gate from './Gate.svelte';
  import Phases from './Phases.svelte';

  let { name }: { name: string } = $props();
  const campaigns = new Campaigns(async (signal) => {
    const { definition } = await hub.campaigns.getCampaign({ name }, { signal });
    return definition ? [definition] : [];
  });
  const campaign = $derived(campaigns.all.find((each) => each.name === name)),
    error = $derived(campaigns.read.error);
  const isMissing = $derived(Boolean(error) && codeOf(error) === Code.NotFound);
  const answer = $derived(
    campaign?.summary ??
      (isMissing ? `There is no campaign ${short(name, 64)}.` : error ? 'The campaign could not be loaded.' : ''),
  );
  /** The newest first. The last entry of a stopped campaign repeats the reason, which is left out. */
  const decisions = $derived(
    (campaign?.log ?? [])
      .map(({ time, text }, i, all) => {
        const before = `${all[i - 1]?.text} `;
        return { time, text: text.startsWith(before) ? text.slice(before.length) : text };
      })
      .reverse(),
  );
</script>

<Controls {name} {answer} {campaign} changed={(definition) => campaigns.take(definition)}>
  {#if campaign}
    {@const {
      plan,
      counts: { current, incompatible, example },
    } = campaign}
    It
    {campaign.hasEnded || campaign.isWithdrawing ? 'offered' : 'offers'} <span class="mono">{plan.firmware}</span> to {#if plan.devices === '*'}all
      devices{:else}devices where <span class="mono">{short(plan.devices)}</span>{/if}.
    {#if plan.window}Its window is from {plan.window.from} to {plan.window.to} in {plan.window.zone ?? 'UTC'}, or in a
      device’s own time zone.{/if}
    {#if current}{counted(current, 'device')} had this version already.{/if}
    {#if incompatible}{counted(incompatible, 'device')}
      {verb(incompatible, 'is', 'are')} incompatible{example ? ` (${short(example)})` : ''}.{/if}
  {:else if isMissing}It may have been deleted. <a class="btn bare" href="/firmware">All campaigns</a>{/if}
</Controls>
{#if !isMissing}<Problem {error} again={() => campaigns.read.again()} />{/if}
{#if campaign}
  <Phases {campaign} />
  <div class="two">
    <div class="main">
      <Gate {campaign} />
      <Devices {campaign} />
    </div>
    <section aria-labelledby="decisions">
      <div class="row">
        <h2 id="decisions" class="grow">Decisions</h2>
        <Paste line label="Copy as command" text="drover campaigns watch {shell(name)}" />
      </div>
      <ol>
        {#each decisions as entry, i (i)}<li>
            <span class="dim">{time(Date.parse(entry.time), 'exact')}</span><span>{entry.text}</span>
          </li>{/each}
        <li><span class="dim">{time(campaign.start, 'exact')}</span><span>Started.</span></li>
      </ol>
    </section>
  </div>
{/if}

<style>
  .two {
    display: grid;
    grid-template-columns: minmax(0, 1fr) 380px;
    gap: 28px 40px;
    align-items: start;
  }
  .main {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 28px;
  }
  .row {
    margin: -4px 0 2px;
  }
  li {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr);
    gap: 12px;
    padding: 6px 0;
    border-top: 1px solid var(--line);
    overflow-wrap: anywhere;
  }
  @media (max-width: 1180px) {
    .two {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
