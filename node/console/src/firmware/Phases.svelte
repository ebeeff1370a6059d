<!-- The phases of a campaign as steps, and its rollback as one more. -->
<script lang="ts">
  import { devices, failures, SOAK, type Actions, type Campaign } from '../lib/campaigns.svelte';
  import { capital, count, counted } from '../lib/text';
  import { clock, length, parseDuration, time } from '../lib/time.svelte';
  import Bar from './Bar.svelte';

  let { campaign }: { campaign: Campaign } = $props();
  const soak = $derived(parseDuration(campaign.plan.soak ?? SOAK));

  function stateOf(number: number, actions: Actions): string {
    const { status, phase, log, hasEnded, isWithdrawing, phaseStart } = campaign;
    const left = Date.parse(phaseStart) + soak - clock.now,
      end = log.find((entry) => entry.phase > number || ['completed', 'continuing'].includes(entry.status));
    if (number > phase)
      return hasEnded || isWithdrawing
        ? 'Not started'
        : status === 'awaiting-approval' && number === phase + 1
          ? 'Needs approval'
          : 'Waiting';
    if (end && (number < phase || status !== 'running')) return `Ended at ${time(Date.parse(end.time))}`;
    if (status === 'running')
      return actions.succeeded < devices(actions) - failures(actions) - actions.skipped
        ? 'Updating'
        : left > 0
          ? `Soaking, at least ${length(left).replaceAll(' ', '\u00a0')} more`
          : 'Soaking';
    return status === 'awaiting-approval'
      ? 'Passed'
      : status === 'paused'
        ? 'Paused'
        : status.startsWith('cancel')
          ? 'Cancelled'
          : 'Stopped';
  }

  const steps = $derived.by(() => {
    const {
      phases,
      phase,
      status,
      counts: { rollbacks },
      hasEnded,
      isWithdrawing,
    } = campaign;
    const all = phases.map(({ size, actions }, i) => ({
      title: `Phase ${i + 1}`,
      size: size.endsWith('%') ? size.replace(/\s*%/, ' %') : counted(Number(size), 'device'),
      actions,
      done: 'updated',
      state: stateOf(i + 1, actions),
      hasBegun: i < phase,
      isCurrent: i + 1 === phase && !hasEnded && !isWithdrawing,
    }));
    const isCurrent = status === 'rolling-back',
      state = isCurrent ? 'Under way' : status === 'rolled-back' ? 'Done' : capital(status);
    return isCurrent || devices(rollbacks)
      ? [
          ...all,
          { title: 'Rollback', size: '', actions: rollbacks, done: 'rolled back', state, hasBegun: true, isCurrent },
        ]
      : all;
  });
  const rest = (actions: Actions) =>
    Object.entries({ 'under way': actions.open, cancelled: actions.cancelled, skipped: actions.skipped })
      .filter(([, n]) => n)
      .map(([word, n]) => `${count(n)} ${word}`.replaceAll(' ', '\u00a0'));
</script>

<ol aria-label="Phases">
  {#each steps as { title, size, actions, done, state, hasBegun, isCurrent } (title)}
    <li aria-current={isCurrent ? 'step' : undefined} class:later={!hasBegun}>
      <p class="row">
        <b>{title}</b>{#if size}<span class="dim">to {size}</span>{/if}
      </p>
      <Bar
        done={actions.succeeded}
        open={actions.open}
        failed={failures(actions)}
        all={devices(actions)}
        isLive={isCurrent}
      />
      {#if hasBegun}<p><span class="big">{count(actions.succeeded)}</span> of {count(devices(actions))} {done}</p>
      {:else}<p>
          <span class="big">{count(devices(actions))}</span>
          {devices(actions) === 1 ? 'device' : 'devices'}
        </p>{/if}
      <p class="mid">
        <span class="state">{state}</span>{#if failures(actions)}{' · '}<b>{count(failures(actions))}&nbsp;failed</b
          >{/if}{#if hasBegun}{#each rest(actions) as text (text)}{' · '}{text}{/each}{/if}
      </p>
    </li>
  {/each}
</ol>

<style>
  ol {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(132px, 1fr));
    gap: 20px 12px;
    margin: 24px 0 32px;
  }
  .row {
    margin-bottom: 6px;
  }
  .row ~ p:nth-of-type(2) {
    margin-top: 10px;
  }
  b {
    font-weight: 600;
    color: var(--ink);
  }
  [aria-current] .state {
    color: var(--accent);
    font-weight: 600;
  }
  .later,
  .later b {
    color: var(--ink3);
  }
  .later .big {
    font-weight: 500;
  }
</style>
