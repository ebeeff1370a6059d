<!-- An alarm on the time axis of the page: filled until somebody had it, an outline until it was over. -->
<script lang="ts">
  import type { Alarm } from '../lib/alarm';

  let { alarm, from, until }: { alarm: Alarm; from: number; until: number } = $props();
  const place = (at: number) => Math.max(0, Math.min(100, ((at - from) / (until - from)) * 100));
  const end = $derived(alarm.cleared?.time ?? until);
  const had = $derived(Math.min(alarm.acknowledged?.time ?? end, end));
</script>

<span class="life" style:--fill="var(--s{alarm.severity})" style:--edge="var(--t{alarm.severity})" aria-hidden="true">
  {#if end >= from}
    {#if had < end}<i class="rest" style:left="{place(had)}%" style:right="{100 - place(end)}%"></i>{/if}
    {#if had >= from}<i style:left="min({place(alarm.raised)}%, 100% - 4px)" style:right="{100 - place(had)}%"></i>{/if}
  {/if}
</span>

<style>
  .life {
    position: relative;
    display: block;
    height: 100%;
    background: var(--ticks);
  }
  i {
    position: absolute;
    top: calc(50% - 5px);
    height: 10px;
    min-width: 4px;
    background: var(--fill);
  }
  .rest {
    background: none;
    border: 1.5px solid var(--edge);
  }
  :global(.solid) .life {
    background: none;
  }
  :global(.solid) i {
    background: #fff;
  }
</style>
