<!-- Which node holds and leads which shard. A bar of writes spans the shards of one Raft group. With many shards, columns become thin, and those with trouble stay wide. -->
<script lang="ts">
  import type { MoveStatus, NodeStatus, ShardStatus } from '../gen/drover/admin/v1/cluster_pb';
  import { firstOf, number } from '../lib/health';
  import { bytes, count } from '../lib/text';

  interface Props {
    nodes: NodeStatus[];
    shards: ShardStatus[];
    moves: MoveStatus[];
    chosen: number;
    choose: (shard: number) => void;
  }
  let { nodes, shards, moves, chosen, choose }: Props = $props();
  const TOP = 66,
    ROW = 42,
    BEHIND = 1_000,
    THIN = 3,
    WIDE = 30;
  let width = $state(0);

  const rows = $derived(new Map(nodes.map((node, i) => [number(node), TOP + ROW / 2 + i * ROW])));
  const y = (node: number) => rows.get(node) ?? 0;
  const height = $derived(TOP + nodes.length * ROW + 22);
  const most = $derived(Math.max(1, ...shards.map(({ load }) => Number(load))));
  const isUp = $derived(new Map(nodes.map((node) => [number(node), node.reachable])));
  const hasTrouble = ({ leader, replicas }: ShardStatus) =>
    leader === undefined ||
    replicas.some(({ node, problem, lag }) => problem || !isUp.get(node) || Number(lag ?? 0) > BEHIND);
  const isDense = $derived(width / Math.max(1, shards.length) < 14);
  /** The place of each column. A dense map gives room to the chosen shard and to those with trouble. */
  const columns = $derived.by(() => {
    const wanted = shards.map((shard) =>
      !isDense ? Math.min(WIDE * 1.6, width / shards.length) : shard.shard === chosen || hasTrouble(shard) ? 24 : THIN,
    );
    let left = 0;
    return shards.map((shard, i) => {
      const size = wanted[i] ?? THIN,
        column = { shard, x: left + size / 2, size, id: shard.shard ?? 0 };
      left += size;
      return column;
    });
  });
  const total = $derived(columns.reduce((sum, { size }) => sum + size, 0));
  /** The left edge and the width of each group's columns. */
  const groups = $derived(
    columns
      .filter(({ shard }) => firstOf(shard) === shard.shard)
      .map(({ shard, x, size, id }, i, all) => {
        const left = x - size / 2,
          next = all[i + 1];
        return {
          id,
          left,
          size: (next ? next.x - next.size / 2 : total) - left,
          tall: Math.max(2, (Number(shard.load) / most) * 44),
        };
      }),
  );
  const behind = (lag: bigint | undefined) => Number(lag ?? 0) > BEHIND;
</script>

<div class="map">
  <div class="nodes">
    <p class="key" aria-hidden="true">
      <span><svg viewBox="0 0 16 16"><circle cx="8" cy="8" r="7" class="leads" /></svg>leader</span>
      <span><svg viewBox="0 0 16 16"><circle cx="8" cy="8" r="4.5" class="follows" /></svg>follower</span>
      <span><svg viewBox="0 0 16 16"><circle cx="8" cy="8" r="7" class="behind" /></svg>lagging</span>
      <span><svg viewBox="0 0 16 16"><path d="M4 3h7v12H4z" class="writes" /></svg>writes</span>
    </p>
    <div class="node head">
      <span></span><span>Zone</span><span class="num">Leads</span><span class="num">Devices</span><span class="num"
        >Free</span
      >
    </div>
    {#each nodes as node (number(node))}
      <div class="node" class:silent={!node.reachable}>
        <b>Node {number(node)}</b><span class="mid cut">{node.member?.zone}</span>
        {#if node.reachable}<span class="num">{count(node.leaders)}</span><span class="num">{count(node.sessions)}</span
          ><span class="num mid">{bytes(node.diskFreeBytes)}</span>
        {:else}<span class="gone">unreachable</span>{/if}
      </div>
    {/each}
  </div>
  <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls if there are many shards -->
  <div class="shards" bind:clientWidth={width} tabindex="0" role="group" aria-label="Shards">
    <svg width={Math.max(width, total)} {height}>
      {#each nodes as node (number(node))}<path
          d="M0 {y(number(node)) - ROW / 2}H{Math.max(width, total)}"
          class="rule"
        />{/each}
      {#each columns as { shard, x, size, id } (id)}
        {@const held = shard.replicas.map(({ node }) => y(node))}
        <g
          role="button"
          tabindex={size > 10 ? 0 : -1}
          class:chosen={id === chosen}
          aria-pressed={id === chosen}
          aria-label="Shard {id}, {shard.leader === undefined ? 'no leader' : `led by node ${shard.leader}`}"
          onclick={() => choose(id)}
          onkeydown={(event) => (event.key === 'Enter' || event.key === ' ') && (event.preventDefault(), choose(id))}
        >
          <title>Shard {id}: {shard.leader === undefined ? 'no leader' : `node ${shard.leader} leads`}</title>
          <rect class="hit" x={x - size / 2} width={size} height={height - 2} rx="5" />
          {#if held.length}<path class="link" d="M{x} {Math.min(...held)}V{Math.max(...held)}" />{/if}
          {#if size > 10}
            {#each shard.replicas as { node, lag, problem } (node)}
              <circle
                cx={x}
                cy={y(node)}
                r={node === shard.leader ? 7 : behind(lag) || problem || !isUp.get(node) ? 7 : 4.5}
                class={node === shard.leader
                  ? 'leads'
                  : behind(lag) || problem || !isUp.get(node)
                    ? 'behind'
                    : 'follows'}
              />
            {/each}
            {#each moves.filter((move) => move.shard === firstOf(shard)) as move (move.to)}
              {#if move.from !== undefined}<path class="move" d="M{x} {y(move.from)}V{y(move.to)}" />{/if}
              <circle cx={x} cy={y(move.to)} r="6" class="copying" />
            {/each}
            <text {x} y={height - 10} text-anchor="middle">{id}</text>
          {:else if shard.leader !== undefined}<rect
              class="dot"
              x={x - 1}
              width="2"
              y={y(shard.leader) - 5}
              height="10"
            />{/if}
        </g>
      {/each}
      {#each groups as { id, left, size, tall } (id)}
        {@const gap = Math.min(6, size / 6)}
        <rect class="writes" x={left + gap} width={size - 2 * gap} y={52 - tall} height={tall} />
      {/each}
    </svg>
  </div>
</div>

<style>
  .map {
    display: grid;
    grid-template-columns: 344px minmax(0, 1fr);
  }
  .nodes {
    padding-top: 66px;
    position: relative;
  }
  .key {
    position: absolute;
    top: 4px;
    display: flex;
    gap: 12px;
    font-size: 12px;
    color: var(--ink2);
  }
  .key svg {
    width: 14px;
    height: 14px;
    vertical-align: -3px;
    margin-right: 3px;
  }
  .node {
    display: grid;
    grid-template-columns: 62px 52px 44px 62px 76px;
    gap: 8px;
    height: 42px;
    align-items: center;
    border-top: 1px solid var(--line);
  }
  .head {
    height: 24px;
    margin-top: -24px;
    border: 0;
    font-size: 12px;
    color: var(--ink3);
  }
  .silent b {
    text-decoration: line-through;
  }
  .gone {
    grid-column: 3 / 6;
    text-align: right;
    font-weight: 600;
  }
  b {
    font-weight: 600;
  }
  .shards {
    overflow-x: auto;
    min-width: 0;
  }
  svg {
    display: block;
    font-size: 11px;
    fill: none;
    stroke-width: 1.5;
  }
  .key svg {
    display: inline;
  }
  .rule {
    stroke: var(--line);
    stroke-width: 1;
    shape-rendering: crispEdges;
  }
  g {
    cursor: pointer;
    outline: 0;
  }
  .hit {
    fill: transparent;
  }
  g:hover .hit,
  .chosen .hit {
    fill: var(--wash);
  }
  g:focus-visible .hit {
    stroke: var(--accent);
    stroke-width: 2;
  }
  .link {
    stroke: var(--edge);
  }
  .leads {
    fill: var(--accent);
    stroke: var(--accent);
  }
  .follows {
    fill: var(--panel);
    stroke: var(--edge);
  }
  .behind {
    fill: var(--panel);
    stroke: var(--ink);
    stroke-dasharray: 2.5 2;
  }
  .copying {
    fill: var(--panel);
    stroke: var(--accent);
  }
  .move {
    stroke: var(--accent);
    stroke-dasharray: 2 3;
  }
  .writes {
    fill: var(--heard);
    pointer-events: none;
  }
  .dot {
    fill: var(--accent);
  }
  text {
    fill: var(--ink3);
  }
  .chosen text {
    fill: var(--ink);
  }
  @media (max-width: 900px) {
    .map {
      grid-template-columns: minmax(0, 1fr);
    }
    .nodes {
      padding-top: 48px;
    }
    .node {
      grid-template-columns: 56px minmax(0, 1fr) 44px 56px 60px;
    }
  }
</style>
