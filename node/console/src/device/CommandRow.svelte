<!-- A command on its way: queued, sent, answered. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { CommandState, type Command } from '../gen/drover/admin/v1/commands_pb';
  import { commandText, type Entry } from '../lib/events';
  import { count } from '../lib/text';
  import { clock, length, ms, SECOND, time } from '../lib/time.svelte';
  import Cause from '../parts/Cause.svelte';

  let { command, name, cause, actions }: { command: Command; name?: string; cause?: Entry; actions?: Snippet } =
    $props();
  const { QUEUED, LOCKED, COMPLETED, REJECTED, EXPIRED, DEAD, PURGED, CANCELLED, SUPERSEDED } = CommandState;

  const queued = $derived(ms(command.queued) ?? 0);
  const scheduled = $derived(ms(command.scheduledFor));
  const took = $derived((ms(command.ended) ?? 0) - queued);
  const isLater = $derived(scheduled !== undefined && scheduled > clock.now);
  const steps = $derived(command.state === COMPLETED ? 3 : command.deliveryCount ? 2 : isLater ? 0 : 1);
  const state = $derived.by(() => {
    switch (command.state) {
      case QUEUED:
        return isLater ? `scheduled for ${time(scheduled ?? 0)}` : command.deliveryCount ? 'retry pending' : 'pending';
      case LOCKED:
        return 'sent, not acknowledged';
      case COMPLETED:
        return command.unconfirmed
          ? 'sent, unconfirmed'
          : took < SECOND
            ? `completed in ${Math.max(1, Math.round(took))} ms`
            : `completed after ${length(took)}`;
      case REJECTED:
        return command.reason ? 'rejected' : 'rejected by the device';
      case EXPIRED:
        return 'expired';
      case DEAD:
        return command.unconfirmed ? 'sent, never answered' : `failed after ${command.deliveryCount} deliveries`;
      case PURGED:
      case CANCELLED:
        return command.unconfirmed ? 'cancelled, may still run' : 'cancelled';
      case SUPERSEDED:
        return command.unconfirmed ? 'superseded, may still run' : 'superseded';
      default:
        return 'unknown';
    }
  });
  const isWell = $derived([QUEUED, LOCKED, COMPLETED].includes(command.state));
  const more = $derived(
    [
      command.reason && `Reason: ${command.reason}.`,
      command.expires && [QUEUED, LOCKED].includes(command.state) && `Expires at ${time(ms(command.expires) ?? 0)}.`,
      command.deliveryCount > 1 && `Sent ${count(command.deliveryCount)} times.`,
      command.supersedeKey && `Supersedes pending commands with the key ${command.supersedeKey}.`,
    ]
      .filter(Boolean)
      .join(' '),
  );
</script>

<article>
  <time class="dim" datetime={new Date(queued).toISOString()}>{time(queued, 'exact')}</time>
  <b class="mono cut" title={command.messageId}
    >{command.body ? commandText(command.body) : (name ?? command.messageId)}</b
  >
  <span class="state" class:mid={command.state === COMPLETED} class:ended={!isWell}>
    <svg width="52" height="10" aria-hidden="true">
      {#each [0, 1, 2] as i (i)}
        {#if i}<path d="M{i * 21 - 12} 5h12" class:done={i < steps} />{/if}
        <circle cx={i * 21 + 5} cy="5" r="3.4" class:done={i < steps} />
      {/each}
    </svg>
    {state}
  </span>
  {#if cause}<p><Cause action={cause} /></p>{/if}
  {#if more || actions}<p><span class="grow">{more}</span>{@render actions?.()}</p>{/if}
</article>

<style>
  article {
    display: grid;
    grid-template-columns: 88px minmax(0, 1fr) auto;
    gap: 0 10px;
    padding: 8px 0;
    border-top: 1px solid var(--line);
  }
  b {
    font-weight: 600;
  }
  time {
    white-space: nowrap;
  }
  p {
    grid-column: 2 / 4;
    display: flex;
    align-items: center;
    font-size: 12px;
    color: var(--ink2);
    line-height: 17px;
  }
  .ended {
    font-weight: 600;
  }
  svg {
    vertical-align: -1px;
    margin-right: 6px;
    stroke: var(--edge);
    fill: none;
    stroke-width: 1.5;
  }
  .done {
    stroke: var(--accent);
  }
  circle.done {
    fill: var(--accent);
  }
  @media (max-width: 620px) {
    .state {
      grid-column: 2 / 4;
    }
  }
</style>
