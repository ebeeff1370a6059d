<!-- The head of a campaign's page, with the actions that its status allows. Those that cannot be undone first say their effect. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { CampaignControl } from '../gen/drover/admin/v1/campaigns_pb';
  import type { Definition } from '../gen/drover/admin/v1/definitions_pb';
  import { devices, failures, type Campaign } from '../lib/campaigns.svelte';
  import { hub } from '../lib/hub.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { counted } from '../lib/text';
  import Act from '../parts/Act.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  interface Props {
    name: string;
    answer: string;
    campaign: Campaign | undefined;
    changed: (definition: Definition | undefined) => void;
    children: Snippet;
  }
  interface Action {
    label: string;
    isAllowed: boolean;
    run: () => Promise<void>;
    go?: boolean;
    /** The effect, and the label of the button that confirms it. */
    asks?: [string, string];
  }
  let { name: heading, answer, campaign, changed, children }: Props = $props();
  const { APPROVE, NEXT, PAUSE, RESUME, RETRY, CANCEL, ROLLBACK } = CampaignControl;
  let asking = $state(''),
    error = $state.raw<unknown>();

  const allowed = $derived.by((): Action[] => {
    if (!campaign) return [];
    const { name, status, phase, phases, version, total, counts, approved, plan, hasEnded, isWithdrawing, reason } =
      campaign;
    const control =
      (control: CampaignControl, devices = 0) =>
      async () =>
        changed((await hub.campaigns.controlCampaign({ name, control, devices, by: session.person })).definition);
    const remove = () => hub.campaigns.deleteCampaign({ name }).then(() => route.go('/firmware'));
    const isGoing = !hasEnded && !isWithdrawing,
      isPaused = status === 'paused',
      size = devices(total) + counts.newcomers;
    const updated = counted(total.succeeded - counts.rollbacks.succeeded, 'updated device'),
      next = phases[phase];
    const stops = total.open ? ` It asks ${counted(total.open, 'device')} under way to stop.` : '';
    const all: Action[] = [
      {
        label: 'Delete',
        isAllowed: hasEnded,
        run: remove,
        asks: [
          'Deleting removes its counts and decisions. Devices keep the version that they run.',
          'Confirm deletion',
        ],
      },
      {
        label: 'Cancel',
        isAllowed: isGoing || status === 'rolling-back',
        run: control(CANCEL),
        asks: [`Cancelling leaves ${version} on ${updated}.${stops}`, 'Cancel the campaign'],
      },
      {
        label: 'Roll back',
        isAllowed: status !== 'rolling-back' && total.succeeded + total.open > counts.rollbacks.succeeded,
        run: control(ROLLBACK),
        asks: [`This ends the campaign, and restores the previous version on ${updated}.${stops}`, 'Roll back now'],
      },
      {
        label: `Retry ${counted(failures(total), 'device')}`,
        isAllowed: failures(total) > 0 && (isGoing || status === 'completed'),
        run: control(RETRY),
      },
      {
        label: 'Next phase',
        isAllowed: status === 'running' && Boolean(next),
        run: control(NEXT),
        asks: [
          `Phase ${phase} has not passed yet. This offers ${version} to ${counted(next?.actions.waiting ?? 0, 'more device')} now.`,
          `Begin phase ${phase + 1}`,
        ],
      },
      { label: 'Pause', isAllowed: isGoing && !isPaused, run: control(PAUSE) },
      {
        label: 'Resume',
        isAllowed: isPaused,
        run: control(RESUME),
        go: true,
        asks: reason ? ['Resuming accepts the failures so far, and the gate begins anew.', 'Resume anyway'] : undefined,
      },
      {
        label: `Approve phase ${phase + 1}`,
        isAllowed: status === 'awaiting-approval' && phase > 0,
        run: control(APPROVE),
        go: true,
      },
      {
        label: `Approve ${counted(size, 'device')}`,
        isAllowed: isGoing && counts.newcomers > 0 && size > (approved ?? plan.maxDevices ?? size),
        run: control(APPROVE, size),
        go: true,
      },
    ];
    return all.filter(({ isAllowed }) => isAllowed);
  });
  const asked = $derived(allowed.find(({ label }) => label === asking));

  async function perform({ run }: Action) {
    error = await run().catch((failure: unknown) => failure);
    asking = '';
  }
</script>

<div class="head">
  <Head name={heading} {answer} detail={children}>
    {#snippet actions()}
      {#each allowed as action (action.label)}<Act
          needs="service-connect"
          go={action.go}
          press={() => (action.asks ? (asking = action.label) : perform(action))}>{action.label}</Act
        >{/each}
    {/snippet}
  </Head>
</div>
{#if asked?.asks}
  <div class="note row" role="status">
    <span class="grow">{asked.asks[0]}</span>
    <Act needs="service-connect" go press={() => perform(asked)}>{asked.asks[1]}</Act><button
      class="btn"
      onclick={() => (asking = '')}>Back</button
    >
  </div>
{/if}
<Problem {error} />

<style>
  /* The sentence is long and the buttons are many: they move below it before it gets narrow. */
  .head :global(header) {
    flex-wrap: wrap;
  }
  .head :global(header > .grow) {
    flex-basis: 540px;
  }
  .note {
    flex-wrap: wrap;
    color: var(--ink);
  }
  .grow {
    flex-basis: 240px;
  }
</style>
