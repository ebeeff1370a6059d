<!-- How long ago something was. It counts on by itself and asks nobody. -->
<script lang="ts">
  import { clock, length, time } from '../lib/time.svelte';

  let { at, ago = false }: { at: number | undefined; ago?: boolean } = $props();
</script>

{#if at === undefined}never{:else}<time datetime={new Date(at).toISOString()} title={time(at, 'exact')}
    >{length(clock.now - at)}{ago ? ' ago' : ''}</time
  >{/if}
