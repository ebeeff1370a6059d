<!-- One message, by its place in the stream of its shard, and what became of it. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';

  import { MessageReader_Kind as Kind, MessageReader_State as State } from '../gen/drover/admin/v1/past_pb';
  import { entry } from '../lib/events';
  import { codeOf, hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { fact, trouble } from '../lib/publication';
  import { device } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { body, bytes, counted, indented, short } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Head from './Head.svelte';
  import Paste from './Paste.svelte';
  import Problem from './Problem.svelte';
  import Trace from './Trace.svelte';

  let { shard, offset }: { shard: number; offset: bigint } = $props();
  const found = loaded((signal) => hub.past.traceMessage({ shard, offset }, { signal }));
  const isMissing = $derived([Code.NotFound, Code.OutOfRange].includes(codeOf(found.error)));
  const item = $derived(found.value?.message && entry(found.value.message));
  /** It is stored under the key of its topic, which need not be a device. */
  const isPublication = $derived(item?.source === 'publications');
  const pretty = $derived(item ? indented(body(item.message.body)) : '');
  const topic = $derived(item && fact(item.message, 'topic')),
    problem = $derived(item && trouble(item.message));
  const answer = $derived.by(() => {
    if (isMissing) return 'This message has expired or does not exist.';
    if (!found.value || !item) return found.error ? 'The message could not be loaded.' : '';
    const {
        replicas,
        readers,
        decisions: [decision],
      } = found.value,
      rules = readers.filter(({ kind, state }) => kind === Kind.RULE && state === State.TAKEN);
    const who = rules.length === 1 ? `The rule ${rules[0]?.name}` : counted(rules.length, 'rule');
    const outcome = decision
      ? ` The rule ${decision.alarm?.rule} ${decision.step} an alarm.`
      : rules.length
        ? ` ${who} evaluated it and took no action.`
        : '';
    return `This ${item.source === 'telemetry' || topic ? 'message' : 'event'} ${isPublication ? 'under' : 'from'} ${short(item.message.deviceId, 60)} is stored on ${counted(replicas.length, 'disk')}.${outcome}`;
  });
  const properties = $derived(item ? [...item.message.systemProperties, ...item.message.applicationProperties] : []);
</script>

<Head name="Message" {answer}>
  {#snippet detail()}
    {#if item}Received at {time(item.at, 'exact')}{#if topic}{' '}on <code>{short(topic)}</code>{/if}, {bytes(
        item.message.body.length,
      )}. {#if !isPublication}<a class="btn bare" href={device(item.message.deviceId)}>Open device</a>{/if}
    {:else if isMissing}Retention deletes old messages.
      {#if !session.isViewer}<code>drover cluster status --shards</code> shows the oldest retained offset.{/if}{/if}
  {/snippet}
  {#snippet actions()}<Paste line label="Copy as command" text="drover messages trace {shard}/{offset}" /><button
      type="button"
      class="btn"
      onclick={() => found.again()}>Refresh</button
    >{/snippet}
</Head>
{#if !isMissing}<Problem error={found.error} />{/if}
{#if item && found.value}
  {#if problem}<p class="note"><b>{short(problem, 1_000)}</b></p>{/if}
  <div class="two">
    <Trace trace={found.value} />
    <div>
      <Paste text={pretty} />
      {#if properties.length}
        <table>
          <thead><tr><th>Property</th><th>Value</th></tr></thead>
          <tbody
            >{#each properties as { key, value }, i (i)}<tr
                ><td class="mono">{short(key, 100)}</td><td class="mono"
                  >{value === undefined ? 'null' : short(value)}</td
                ></tr
              >{/each}</tbody
          >
        </table>
      {/if}
    </div>
  </div>
  <p class="row near">
    {#if offset > 0n}<a class="btn" href="/messages/{shard}:{offset - 1n}">Previous</a>{/if}
    <a class="btn" href="/messages/{shard}:{offset + 1n}">Next</a>
    {#if !session.isViewer}<span class="dim">Shard {shard}, offset {offset}</span>{/if}
  </p>
{/if}

<style>
  .two {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 380px), 1fr));
    gap: 8px 40px;
    margin-top: 24px;
  }
  table {
    margin-top: 16px;
    table-layout: fixed;
  }
  td {
    white-space: normal;
    overflow-wrap: anywhere;
  }
  .note {
    overflow-wrap: anywhere;
  }
  .near {
    flex-wrap: wrap;
    margin-top: 16px;
  }
</style>
