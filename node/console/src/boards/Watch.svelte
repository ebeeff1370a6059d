<!-- Puts the chart of a reading on the Overview or on boards, and takes it off again. -->
<script lang="ts">
  import { address, boards, type Board, type Named, type Tile } from '../lib/boards';
  import { loaded } from '../lib/loaded.svelte';
  import { short } from '../lib/text';
  import { watched } from '../lib/watched.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';
  import New from './New.svelte';

  let { tile }: { tile: Named & { device: string } } = $props();
  const all = loaded(boards.list);
  let error = $state.raw<unknown>();
  const isIt = (other: Tile) =>
    'device' in other &&
    'reading' in other &&
    !('lines' in other) &&
    other.device === tile.device &&
    other.module === tile.module &&
    other.reading === tile.reading;
  const does = (isOn: boolean) => (isOn ? 'Remove' : 'Add');

  async function toggle(board: Board) {
    error = undefined;
    const tiles = board.tiles.some(isIt) ? board.tiles.filter((each) => !isIt(each)) : [...board.tiles, tile];
    await boards.put({ ...board, tiles }).catch((failure: unknown) => (error = failure));
    all.again();
  }
</script>

<section class="panel" aria-label="Watch this reading">
  <ul>
    {#if !tile.module}
      <li class="row">
        <a class="grow cut" href="/">Overview, in this browser</a>
        <button
          type="button"
          class="btn bare"
          onclick={() => watched.toggle({ device: tile.device, name: tile.reading })}
          >{does(watched.has(tile.device, tile.reading))}</button
        >
      </li>
    {/if}
    {#each all.value ?? [] as board (board.name)}
      <li class="row">
        <a class="grow cut" href={address(board.name)}>{short(board.title || board.name)}</a><Act
          needs="service-connect"
          fleet={board.shared}
          bare
          press={() => toggle(board)}>{does(board.tiles.some(isIt))}</Act
        >
      </li>
    {/each}
  </ul>
  <Problem error={error ?? all.error} />
  <New tiles={[tile]} made={() => all.again()} />
</section>

<style>
  section {
    max-width: 440px;
    margin: 8px 0 0 auto;
    padding-top: 8px;
  }
  ul {
    margin-bottom: 12px;
  }
  li {
    min-height: 36px;
    border-bottom: 1px solid var(--line);
  }
</style>
