<!-- Live values on a drawing. A small drawing has only their numbers, and the values in a list below. -->
<script lang="ts">
  import { Open } from '../../lib/alarms.svelte';
  import type { DrawingWidget, Point, WidgetProps } from '../../lib/dashboards';
  import { rules } from '../../lib/rules.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Sheet from '../drawing/Sheet.svelte';
  import Values from '../drawing/Values.svelte';
  import Heading from '../Heading.svelte';

  let { widget, chosen, height }: WidgetProps<DrawingWidget> = $props();
  /** Below this width in px, values would cover the drawing. */
  const NARROW = 480;
  const alarms = new Open();
  $effect(() => rules.use());
  let room = $state(0);
  const points = $derived((widget.points ?? []).map((point, i) => ({ ...point, number: i + 1 })));
  const keyOf = ({ device, module }: Point) => `${device ?? chosen}/${module ?? ''}`;
  const senders = $derived(
    [...new Set(points.map(keyOf))].map((key) => ({ key, own: points.filter((point) => keyOf(point) === key) })),
  );
</script>

{#snippet values()}
  {#each senders as { key, own } (key)}<Values
      device={own[0]?.device ?? chosen}
      module={own[0]?.module ?? ''}
      points={own}
      alarms={alarms.all}
    />{/each}
{/snippet}

<section bind:clientWidth={room}>
  <Heading text={widget.label || widget.drawing} />
  <Problem error={alarms.error} />
  <Sheet name={widget.drawing} {height}>
    {#if room >= NARROW}<ul class="over">{@render values()}</ul>
    {:else}{#each points as { number, x, y } (number)}<span
          class="pin"
          style:left="clamp(9px, {x}%, 100% - 9px)"
          style:top="clamp(9px, {y}%, 100% - 9px)"
          aria-hidden="true">{number}</span
        >{/each}{/if}
  </Sheet>
  {#if room && room < NARROW}<ul class="legend">{@render values()}</ul>{/if}
</section>

<style>
  .over {
    position: absolute;
    inset: 0;
    container-type: size;
  }
  .legend {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    margin-top: 8px;
  }
  .pin {
    position: absolute;
    translate: -50% -50%;
    min-width: 18px;
    border: 1px solid var(--edge);
    border-radius: 4px;
    background: var(--panel);
    font-size: 11px;
    line-height: 16px;
    font-weight: 600;
    text-align: center;
  }
</style>
