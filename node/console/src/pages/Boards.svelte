<!-- Pages that people put together themselves: the list of them, or one. -->
<script lang="ts">
  import Board from '../boards/Board.svelte';
  import New from '../boards/New.svelte';
  import { address, boards } from '../lib/boards';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { counted, list, short, verb } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const name = $derived(route.parts[1] ?? '');
  const all = loaded(() => (name ? undefined : boards.list()));
  const answer = $derived.by(() => {
    if (!all.value) return all.error ? 'The boards could not be loaded.' : '';
    const { length } = all.value,
      tiles = all.value.flatMap(({ tiles }) => tiles);
    return length
      ? `${counted(length, 'board')} ${verb(length, 'shows', 'show')} ${counted(tiles.length, 'tile')}.`
      : 'No boards yet.';
  });
</script>

{#if name}
  {#key name}<Board {name} />{/key}
{:else}
  <Head {answer}>
    {#snippet detail()}A board is a dashboard of charts, tables, alarms, controls, drawings and maps. Create one here,
      or choose Watch on a device page.{/snippet}
  </Head>
  <Problem error={all.error} again={() => all.again()} />
  <ul>
    {#each all.value ?? [] as board (board.name)}
      <li>
        <div class="grow">
          <a class="cut" href={address(board.name)}>{short(board.title || board.name)}</a>
          <p class="mid cut">
            <span class="mono">{board.name}</span>&ensp;{board.deviceType
              ? `for each device of the type ${board.deviceType}`
              : list([...new Set(board.tiles.flatMap((tile) => ('device' in tile && tile.device) || []))], 5)}
          </p>
        </div>
        <span class="dim">changed {time(board.changed)}</span>
      </li>
    {/each}
  </ul>
  <New made={(board) => route.go(address(board.name))} />
{/if}

<style>
  ul {
    margin-bottom: 16px;
  }
  li {
    display: flex;
    align-items: center;
    gap: 16px;
    min-height: 58px;
    border-bottom: 1px solid var(--line);
  }
  a {
    display: block;
    font-size: 14px;
    line-height: 24px;
    font-weight: 600;
  }
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
