<!-- Devices as parts of a bar: done, under way (pale) and failed (dark, after a gap). The numbers always stand beside it. -->
<script lang="ts">
  let {
    done,
    open = 0,
    failed = 0,
    all,
    isLive,
  }: { done: number; open?: number; failed?: number; all: number; isLive: boolean } = $props();
</script>

<span class="bar" class:live={isLive} aria-hidden="true">
  {#each Object.entries({ done, open, failed }) as [kind, part] (kind)}{#if part > 0}<i
        class={kind}
        style:width="{(100 * part) / all}%"
      ></i>{/if}{/each}
</span>

<style>
  .bar {
    display: flex;
    height: 6px;
    border-radius: 3px;
    background: var(--quiet);
    overflow: hidden;
  }
  i {
    min-width: 3px;
  }
  .done {
    background: var(--ink3);
  }
  .live .done {
    background: var(--accent);
  }
  .open {
    background: var(--heard);
  }
  .failed {
    min-width: 6px;
    border-left: 2px solid var(--panel);
    background: var(--ink);
  }
  @media (forced-colors: active) {
    .bar {
      outline: 1px solid;
    }
    .done {
      forced-color-adjust: none;
      background: CanvasText !important;
    }
  }
</style>
