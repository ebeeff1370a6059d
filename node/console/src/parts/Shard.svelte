<!-- One shard in detail: the replicas of its group, and a replica on its way to another node. -->
<script lang="ts">
  import type { MoveStatus, ShardStatus } from '../gen/drover/admin/v1/cluster_pb';
  import { firstOf, spanOf } from '../lib/health';
  import { hub } from '../lib/hub.svelte';
  import { bytes, count, counted } from '../lib/text';
  import Act from './Act.svelte';

  let {
    shard,
    shards,
    moves,
    act,
  }: {
    shard: ShardStatus;
    shards: ShardStatus[];
    moves: MoveStatus[];
    act: (run: () => Promise<unknown>) => Promise<void>;
  } = $props();
  const mine = $derived(moves.filter((move) => move.shard === firstOf(shard)));
  const group = $derived(shards.filter((other) => firstOf(other) === firstOf(shard)));
  const part = ({ matchedIndex, lastIndex }: MoveStatus) =>
    Math.min(1, Number(matchedIndex ?? 0) / Math.max(1, Number(lastIndex ?? 0)));
</script>

<section>
  <div class="row">
    <h2 class="grow">Shard {shard.shard}</h2>
    <span class="dim">{counted(Number(shard.deviceCount), 'device')}</span>
  </div>
  <div class="row dim">
    <span class="grow"
      >{group.length > 1 ? `Shards ${spanOf(shard, shards)} share these replicas` : 'It has its own replicas'}</span
    ><span>{bytes(group[0]?.load ?? 0)}/s</span>
  </div>
  <table>
    <thead
      ><tr
        ><th>Replica</th><th><span class="hide">Role</span></th><th class="num">Log index</th><th class="num">Lag</th
        ></tr
      ></thead
    >
    <tbody
      >{#each shard.replicas as { node, matchedIndex, lag, problem } (node)}
        <tr>
          <td>Node {node}</td><td class:mid={node !== shard.leader}
            >{problem || (node === shard.leader ? 'leader' : 'follower')}</td
          >
          <td class="num"
            >{node === shard.leader
              ? count(shard.committedIndex)
              : matchedIndex === undefined
                ? 'unknown'
                : count(matchedIndex)}</td
          ><td class="num" class:dim={!lag}>{lag === undefined ? '' : count(lag)}</td>
        </tr>
        {#if problem}<tr
            ><td colspan="4"
              ><Act
                needs="cluster-admin"
                press={() => act(() => hub.members.rebuildReplica({ number: node, shard: shard.shard ?? 0 }))}
                >Rebuild replica</Act
              ></td
            ></tr
          >{/if}
      {/each}</tbody
    >
  </table>
  {#each mine as move (move.to)}
    <div class="move">
      <div class="row">
        <span class="grow"
          >{move.from === undefined ? 'Adding a replica' : `Moving from node ${move.from}`} to node {move.to}</span
        ><span class="mid">{move.began ? `${Math.round(part(move) * 100)} %` : 'queued'}</span>
      </div>
      <div class="bar"><i style:width="{part(move) * 100}%"></i></div>
    </div>
  {/each}
  <p class="dim">
    Offsets {count(shard.firstOffset)} to {count(shard.nextOffset)}, term {count(shard.term)}.
    <a class="btn bare" href="/messages/{shard.shard}:{shard.nextOffset > 0n ? shard.nextOffset - 1n : 0n}"
      >Latest message</a
    >
  </p>
</section>

<style>
  .move {
    border-top: 1px solid var(--line);
    padding: 10px 0;
  }
  .bar {
    height: 4px;
    margin-top: 6px;
    border-radius: 2px;
    background: var(--quiet);
    overflow: hidden;
  }
  .bar i {
    display: block;
    height: 100%;
    background: var(--accent);
  }
  p {
    margin-top: 10px;
    padding-top: 10px;
    border-top: 1px solid var(--line);
  }
</style>
