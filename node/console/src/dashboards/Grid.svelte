<!-- The widgets of a dashboard on twelve columns, or on two on a phone. On a wall screen, the rows fill the height of the screen. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import type { Dashboard } from '../lib/dashboards';
  import { route } from '../lib/route.svelte';
  import { namesInput } from './inputs';
  import { provideInputs } from './inputs.svelte';
  import { placesOf, rowsOf, widthOf } from './kinds';
  import { GAP, HEADING, ROW } from './layout';
  import Widget from './Widget.svelte';

  interface Props {
    dashboard: Dashboard;
    chosen: string;
    /** While the dashboard is edited without dragging, as on a phone: the tools of the widget at an index. */
    tools?: Snippet<[number]>;
  }
  let { dashboard, chosen, tools }: Props = $props();
  provideInputs(() => (dashboard.widgets.some(namesInput) ? chosen : ''));
  const places = $derived(placesOf(dashboard.widgets));
  /** In px. */
  const ROW_LEAST = 88,
    WIDTH_LEAST = 1_280,
    /** The width between the margins of Letter in landscape. A4 has more. */
    PAPER = 960;
  let box = $state<HTMLElement>();
  let width = $state(0),
    screenHeight = $state(0),
    screenWidth = $state(0),
    row = $state(ROW),
    zoom = $state(1);

  $effect(() => {
    (void screenHeight, void dashboard);
    const main = box?.closest('main'),
      list = box?.firstElementChild;
    if (!main || !box || !list || !route.query.has('wall') || tools || width < 900)
      return void ([row, zoom] = [ROW, 1]);
    const rows = getComputedStyle(list).gridTemplateRows.split(' ').length,
      pitch = (main.clientHeight - box.offsetTop - GAP) / rows;
    // A larger screen makes the text larger first. What is left goes to the rows.
    const larger = Math.max(1, Math.min(width / WIDTH_LEAST, pitch / (ROW_LEAST + GAP)));
    [row, zoom] = [Math.max(ROW_LEAST, Math.min(2 * ROW, Math.floor((pitch + GAP / rows) / larger - GAP))), larger];
  });
</script>

<svelte:window bind:innerHeight={screenHeight} bind:innerWidth={screenWidth} />

<div
  class="dashboard"
  class:narrow={screenWidth <= 900}
  style:--screen="{width}px"
  style:--fit={Math.min(1, PAPER / (width || 1))}
  bind:this={box}
  bind:clientWidth={width}
>
  <ul style:--row="{row}px" style:zoom={zoom > 1 ? zoom : undefined}>
    {#each dashboard.widgets as widget, i (widget)}
      <li
        style:--at-column={places[i]?.column}
        style:--at-row={places[i]?.row}
        style:--width={widthOf(widget)}
        style:--rows={rowsOf(widget)}
        class:half={widget.show === 'figure' || widget.show === 'gauge'}
        class:edited={tools}
      >
        <div class="grow">
          <Widget
            {widget}
            deviceType={dashboard.deviceType}
            {chosen}
            height={rowsOf(widget) * (row + GAP) - GAP - HEADING}
          />
        </div>
        {#if tools}
          <div class="row tools" role="group" aria-label="Widget {i + 1}">
            {@render tools(i)}
          </div>
        {/if}
      </li>
    {/each}
  </ul>
</div>

<style>
  ul {
    display: grid;
    grid-template-columns: repeat(12, minmax(0, 1fr));
    grid-auto-rows: minmax(var(--row), auto);
    gap: 24px 32px;
  }
  li {
    grid-area: var(--at-row) / var(--at-column) / span var(--rows) / span var(--width);
    min-width: 0;
    display: flex;
    flex-direction: column;
    box-shadow: 0 -1px var(--line);
  }
  .edited {
    box-shadow: none;
    border-radius: 2px;
    outline: 1px dashed var(--edge);
    outline-offset: 6px;
  }
  .tools {
    flex-wrap: wrap;
    gap: 4px;
    margin-top: 8px;
  }
  :global(.wall main:has(.dashboard) h1) {
    font-size: max(22px, 1.15vw);
    line-height: 1.27;
  }
  /* Charts are not drawn again for paper. So the dashboard keeps its width, and is scaled as a whole. */
  @media print {
    .dashboard {
      width: var(--screen);
      zoom: var(--fit);
      print-color-adjust: exact;
    }
    li {
      break-inside: avoid;
    }
    .narrow li {
      grid-area: auto / 1 / auto / -1;
    }
    .dashboard :global(.scroll) {
      max-height: none !important;
    }
    .dashboard :global(.btn) {
      display: none;
    }
  }
  @media (max-width: 1100px) {
    ul {
      column-gap: 20px;
    }
  }
  @media (max-width: 900px) {
    ul {
      grid-template-columns: repeat(2, minmax(0, 1fr));
      grid-auto-rows: auto;
      gap: 20px 16px;
    }
    li {
      grid-area: auto / span 2;
    }
    .half {
      grid-column: span 1;
    }
  }
</style>
