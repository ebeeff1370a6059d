<!-- The way of a message: its connection, the disks, who has read it, and what rules decided because of it. -->
<script lang="ts">
  import {
    MessageReader_Kind as Kind,
    MessageReader_State as State,
    type MessageReader,
    type MessageTrace,
  } from '../gen/drover/admin/v1/past_pb';
  import { address, alarm, title } from '../lib/alarm';
  import { session } from '../lib/session.svelte';
  import { capital, counted, list, short, verb } from '../lib/text';
  import { length, ms, SECOND, time } from '../lib/time.svelte';
  import Verdict from '../rules/Verdict.svelte';

  let { trace }: { trace: MessageTrace } = $props();
  const KINDS: Partial<Record<Kind, string>> = {
    [Kind.RULE]: 'Rule',
    [Kind.ROUTE]: 'Route',
    [Kind.CONSUMER_GROUP]: 'Consumer group',
  };
  const stored = $derived(ms(trace.message?.enqueued) ?? 0);
  const later = (at: number) => `${at - stored < SECOND ? `${at - stored} ms` : length(at - stored)} later`;

  function did({ kind, state, behind }: MessageReader): string {
    switch (state) {
      case State.WAITING:
        return `Pending behind ${counted(Number(behind), 'message')}.`;
      case State.TAKEN:
        return kind === Kind.ROUTE ? 'Delivered.' : 'Processed.';
      case State.UNWANTED:
        return 'Not sent: the condition does not match.';
      case State.PASSED:
        return 'Processed. The hub no longer knows whether the condition matched.';
      case State.TOO_OLD:
        return 'Not sent: the route was created later.';
      case State.PAUSED:
        return 'Disabled before this message.';
      default:
        return 'Unknown.';
    }
  }
  // A rule that has decided has read it, whatever its saved position says.
  const others = $derived(
    trace.readers.filter(
      ({ kind, name }) => kind !== Kind.RULE || !trace.decisions.some(({ alarm }) => alarm?.rule === name),
    ),
  );
  /** Each verdict costs a back-test. */
  const EXPLAINED = 10;
  const explained = $derived(
    trace.readers
      .filter(({ kind }) => kind === Kind.RULE)
      .slice(0, EXPLAINED)
      .map(({ name }) => name),
  );
</script>

{#snippet verdict(rule: string)}
  {#if trace.message && explained.includes(rule)}<Verdict {rule} message={trace.message} />{/if}
{/snippet}

<ol aria-label="Message trace">
  {#if trace.message?.source === 'telemetry'}
    <li>
      <b>Received{trace.connectedNode && !session.isViewer ? ` by node ${trace.connectedNode}` : ''}</b>
      <p>
        {trace.epoch
          ? `Over connection ${trace.epoch} of the device${trace.connected ? `, which began at ${time(ms(trace.connected) ?? 0, 'exact')}` : ''}.`
          : 'Sent in a single request, without a session.'}
      </p>
    </li>
  {/if}
  <li>
    <b>Stored{session.isViewer ? '' : ` in shard ${trace.message?.shard}`}</b><span>{time(stored, 'exact')}</span>
    {#if !session.isViewer}<p>
        {verb(trace.replicas.length, 'Replica on node', 'Replicas on nodes')}
        {list([...trace.replicas].sort(), 7)}.{trace.sealed ? ' Sealed in a segment.' : ''}
      </p>{/if}
  </li>
  {#each trace.decisions as decision, i (i)}
    {#if decision.alarm}
      {@const made = alarm(decision.alarm)}
      <li>
        <b>Rule {made.rule}</b><span>{later(ms(decision.time) ?? stored)}</span>
        <p>
          The rule {decision.step} the alarm <a href={address(made)}>{short(title(made))}</a>.{made.response &&
            ` Command: ${made.response}.`}
        </p>
        {@render verdict(made.rule)}
      </li>
    {/if}
  {/each}
  {#each others as reader, i (i)}
    <li class:open={reader.state === State.WAITING || reader.state === State.PAUSED}>
      <b>{KINDS[reader.kind]} {reader.name}</b>{#if reader.withinMs !== undefined}<span
          >at most {later(stored + Number(reader.withinMs))}</span
        >{/if}
      <p>{did(reader)} {capital(short(reader.problem))}</p>
      {#if reader.kind === Kind.RULE}{@render verdict(reader.name)}{/if}
    </li>
  {/each}
</ol>

<style>
  li {
    position: relative;
    display: flex;
    flex-wrap: wrap;
    justify-content: space-between;
    padding: 0 0 18px 24px;
    overflow-wrap: anywhere;
  }
  li::before {
    content: '';
    position: absolute;
    left: 0;
    top: 5px;
    width: 7px;
    height: 7px;
    border: 1px solid var(--accent);
    border-radius: 50%;
    background: var(--accent);
  }
  li.open::before {
    border-color: var(--edge);
    background: none;
  }
  li:not(:last-child)::after {
    content: '';
    position: absolute;
    left: 4px;
    top: 18px;
    bottom: -1px;
    border-left: 1px solid var(--edge);
  }
  b {
    font-weight: 600;
  }
  span {
    color: var(--ink3);
  }
  p {
    width: 100%;
    color: var(--ink2);
  }
  a {
    color: var(--accent);
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
