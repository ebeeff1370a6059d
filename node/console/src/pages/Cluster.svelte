<!-- For whoever is on call: nodes as rows, shards as columns, leaders filled. -->
<script lang="ts">
  import {
    MemberState,
    type CaStatus,
    type ClusterStatus,
    type RetentionStatus,
  } from '../gen/drover/admin/v1/cluster_pb';
  import { firstOf, health, number, shardsOf } from '../lib/health';
  import { hub, reason } from '../lib/hub.svelte';
  import { live } from '../lib/live.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { bytes, count, counted } from '../lib/text';
  import { clock, length, ms, range, step, time } from '../lib/time.svelte';
  import { counts, rates } from '../lib/volume.svelte';
  import Act from '../parts/Act.svelte';
  import Age from '../parts/Age.svelte';
  import Chart from '../parts/Chart.svelte';
  import Head from '../parts/Head.svelte';
  import JoinToken from '../parts/JoinToken.svelte';
  import Problem from '../parts/Problem.svelte';
  import Shard from '../parts/Shard.svelte';
  import ShardMap from '../parts/ShardMap.svelte';

  const asked = loaded((signal) => hub.cluster.getStatus({}, { signal }));
  let news = $state.raw<ClusterStatus>();
  let isAdding = $state(false);
  let confirmed = $state('');
  let failure = $state('');
  let width = $state(0);
  const every = $derived(step(range.span, Math.min(150, Math.max(60, Math.round(width / 4)))));
  const until = $derived(range.isLive ? Math.ceil(clock.now / every) * every : range.end);
  const received = loaded((signal) => (width ? counts(until - range.span, until, every, signal) : undefined));
  const status = $derived(news ?? asked.value);
  const well = $derived(status && health(status));
  const shards = $derived(status ? shardsOf(status) : []);
  const chosen = $derived(Number(route.get('shard') || 0));
  const shard = $derived(shards.find(({ shard }) => shard === chosen));
  const nodes = $derived([...(status?.nodes ?? [])].sort((a, b) => number(a) - number(b)));
  const secrets = $derived.by(() => {
    const reachable = nodes.filter(({ reachable }) => reachable);
    const plain = reachable.filter(({ encryptionKey }) => !encryptionKey);
    if (plain.length)
      return `Secrets are not encrypted on ${plain.length > 1 ? 'nodes' : 'node'} ${plain.map(number).join(', ')}.`;
    const keys = [...new Set(reachable.map(({ encryptionKey }) => encryptionKey))];
    return `Secrets are ${reachable.some(({ encrypting }) => encrypting) ? 'being ' : ''}encrypted with ${keys.length > 1 ? 'keys' : 'key'} ${keys.join(', ')}.`;
  });

  $effect(() =>
    live.follow({ cluster: true }, ({ cluster }) => {
      if (cluster) news = cluster;
    }),
  );

  async function act(run: () => Promise<unknown>) {
    try {
      await run();
      failure = '';
    } catch (error) {
      failure = reason(error);
    }
    asked.again();
  }
  /** Draining moves devices to other nodes, so it is asked about once, with its effect in numbers. */
  function drain(node: number) {
    const what = `drain ${node}`;
    if (confirmed !== what) return void (confirmed = what);
    confirmed = '';
    return act(() => hub.members.drainNode({ number: node, keepReplicas: false }));
  }
  function retention({ daysMax, daysThatFit, storedBytes, bytesMax }: RetentionStatus): string {
    const days = (value: number) =>
      value < 1 ? 'less than a day' : value > 3_650 ? 'more than 10 years' : counted(Math.floor(value), 'day');
    const fit = daysThatFit === undefined ? '' : ` At the present rate, there is room for ${days(daysThatFit)}.`;
    return `Messages take ${bytes(storedBytes)}${bytesMax ? ` of ${bytes(bytesMax)}` : ''}.${fit}${daysMax === undefined ? '' : ` They are kept for at most ${days(daysMax)}.`}`;
  }
  function rollups({ rollupBytes, rollupBytesMax }: RetentionStatus): string {
    return `Hourly rollups take ${bytes(rollupBytes)}${rollupBytesMax ? ` of ${bytes(rollupBytesMax)}` : ''}.`;
  }
  function authority({ expires, previousExpires, waitingFor }: CaStatus): string {
    const current = `The hub’s CA is valid until ${time(ms(expires) ?? 0, 'day')}.`;
    if (!previousExpires) return current;
    const next = waitingFor.length
      ? `Waiting for ${waitingFor.map((node) => `node ${node}`).join(', ')}.`
      : 'When all devices trust the new one, run “drover cluster ca finish”.';
    return `${current} Rotation in progress: the previous CA is valid until ${time(ms(previousExpires) ?? 0, 'day')}. ${next}`;
  }
  const isLeaving = (state: MemberState) => state !== MemberState.ACTIVE && state !== MemberState.UNSPECIFIED;
</script>

<Head answer={well?.answer ?? (asked.error ? 'The hub is unreachable.' : '')}>
  {#snippet detail()}{well?.detail ||
      (status
        ? `${counted(nodes.length, 'node')}, ${counted(shards.length, 'shard')} in ${counted(new Set(shards.map(firstOf)).size, 'group')}, ${counted(Number(status.deviceCount), 'device')}.`
        : '')}{/snippet}
  {#snippet actions()}
    <Act
      needs="cluster-admin"
      press={() => act(() => (status?.movesPaused ? hub.members.resumeMoves({}) : hub.members.pauseMoves({})))}
      >{status?.movesPaused ? 'Resume moves' : 'Pause moves'}</Act
    >
    <Act needs="cluster-admin" press={() => (isAdding = !isAdding)}>Add a node</Act>
  {/snippet}
</Head>
<Problem error={asked.error} again={() => asked.again()} />
{#if failure}<p class="note" role="alert">{failure}</p>{/if}
{#if isAdding}<JoinToken close={() => (isAdding = false)} />{/if}

{#if status}
  <ShardMap {nodes} {shards} moves={status.moves} {chosen} choose={(shard) => route.set({ shard: String(shard) })} />
  <div class="under">
    <section>
      <div class="row">
        <h2 class="grow">Ingest rate</h2>
        <span class="dim">messages and events per second</span>
      </div>
      <div class="received">
        <Chart
          label="Received"
          unit="1/s"
          buckets={received.value ? rates(received.value, clock.now) : []}
          {every}
          zero
          summary
          height={210}
          bind:width
        />
      </div>
      {#if status.retention}<h2>Retention</h2>
        <p class="received mid">{retention(status.retention)} {rollups(status.retention)}</p>{/if}
      <h2>Backups</h2>
      <p class="received mid">
        {#if status.backups}
          Scheduled every {length(Number(status.backups.everySeconds) * 1_000)}.
          {#if status.backups.lastSuccess}Last success: <Age
              at={Math.min(clock.now, ms(status.backups.lastSuccess) ?? 0)}
              ago
            />.{:else}No complete backup was found.{/if}
        {:else}Not scheduled. Set <code>backup.url</code> on the nodes.{/if}
      </p>
      {#if status.backups?.problem}<p class="note">Backups fail at {status.backups.problem}</p>{/if}
      {#if status.ca}<h2>Certificate authority</h2>
        <p class="received mid">{authority(status.ca)}</p>{/if}
      <h2>Nodes</h2>
      <div class="scroll">
        <table>
          <thead
            ><tr
              ><th>Node</th><th>State</th><th>Version</th><th class="num">Uptime</th><th class="num">fsync</th><th
                class="num">Timer delay</th
              ><td></td></tr
            ></thead
          >
          <tbody
            >{#each nodes as node (number(node))}
              {@const id = number(node)}
              <tr>
                <td><b>Node {id}</b></td>
                <td class:mid={node.reachable && !isLeaving(node.state)}
                  >{!node.reachable
                    ? 'unreachable'
                    : node.awaitedNode
                      ? `draining, waits for node ${node.awaitedNode}`
                      : isLeaving(node.state)
                        ? 'draining'
                        : 'active'}</td
                >
                <td class="mid">{node.version}</td>
                <td class="num mid"
                  >{#if node.started && node.reachable}<Age at={Math.min(clock.now, ms(node.started) ?? 0)} />{/if}</td
                >
                <td class="num">{node.reachable ? `${count(node.syncMs)} ms` : ''}</td>
                <td class="num">{node.reachable ? `${count(node.delayMs)} ms` : ''}</td>
                <td class="num">
                  {#if isLeaving(node.state)}<Act
                      needs="cluster-admin"
                      bare
                      press={() => act(() => hub.members.undrainNode({ number: id }))}>Undrain</Act
                    >
                  {:else if nodes.length > 1}<Act needs="cluster-admin" bare press={() => drain(id)}
                      >{confirmed === `drain ${id}`
                        ? `Drain: ${counted(node.sessions, 'device')} will reconnect elsewhere`
                        : 'Drain'}</Act
                    >{/if}
                </td>
              </tr>
            {/each}</tbody
          >
        </table>
      </div>
    </section>
    {#if shard}<Shard {shard} {shards} moves={status.moves} {act} />{/if}
  </div>
  <p class="dim foot">
    {status.name && `${status.name}, `}cluster {status.clusterId}. Feature level {status.activeLevel}{status.upgradeHeld
      ? ', upgrade on hold'
      : ''}. The fullest disk has {bytes(
      Math.min(...nodes.filter(({ reachable }) => reachable).map(({ diskFreeBytes }) => Number(diskFreeBytes))),
    )} free. {secrets}
  </p>
{/if}

<style>
  .under {
    display: grid;
    grid-template-columns: minmax(0, 1fr) 400px;
    gap: 24px 40px;
    margin-top: 20px;
  }
  .received {
    margin: 6px 0 18px;
  }
  .row {
    flex-wrap: wrap;
    gap: 0 8px;
  }
  h2.grow {
    flex-basis: auto;
  }
  .foot {
    overflow-wrap: anywhere;
    margin-top: 20px;
    font-size: 12px;
  }
  .note {
    overflow-wrap: anywhere;
    margin-bottom: 12px;
  }
  @media (max-width: 1080px) {
    .under {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
