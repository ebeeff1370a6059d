<!-- How another node joins: a token that works once, and the line that uses it. -->
<script lang="ts">
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { ms, time } from '../lib/time.svelte';
  import Paste from './Paste.svelte';
  import Problem from './Problem.svelte';

  let { close }: { close: () => void } = $props();
  const made = loaded(() => hub.members.createJoinToken({}));
</script>

<section class="panel" aria-label="Add a node">
  <h2>Run this on the new machine. Shards are rebalanced automatically.</h2>
  <Problem error={made.error} again={() => made.again()} />
  {#if made.value}
    <Paste text="drover node --join {made.value.token}" />
    <p class="mid">
      The token works once, until {time(ms(made.value.expires) ?? 0)}. Keep it secret: it lets any machine join the
      cluster.
    </p>
  {/if}
  <div><button type="button" class="btn" onclick={close}>Close</button></div>
</section>

<style>
  section {
    display: grid;
    gap: 12px;
    margin-bottom: 16px;
  }
</style>
