<!-- Makes a board, empty or with these tiles. -->
<script lang="ts">
  import { boards, named, type Board, type Tile } from '../lib/boards';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';

  let { tiles = [], made }: { tiles?: Tile[]; made: (board: Board) => void } = $props();
  let title = $state('');
  let error = $state.raw<unknown>();

  async function make() {
    try {
      made(await boards.put({ ...named(title), tiles }));
      [title, error] = ['', undefined];
    } catch (failure) {
      error = failure;
    }
  }
</script>

<div class="row">
  <input class="input" bind:value={title} maxlength="200" placeholder="New board name" aria-label="New board name" />
  <Act needs="service-connect" go press={make} off={title.trim() ? '' : 'Enter a name first.'}>Create board</Act>
</div>
<Problem {error} />

<style>
  input {
    max-width: 260px;
  }
</style>
