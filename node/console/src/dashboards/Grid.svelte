<!-- The widgets of a dashboard on twelve columns, or on two on a phone. On a wall screen, the rows fill the height of the screen. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import type { Dashboard } from '../lib/dashboards';
  import { route } from '../lib/route.svelte';
  import { rowsOf, widthOf } from './kinds';
  import Widget from './Widget.svelte';

  interface Props {
    dashboard: Dashboard;
    chosen: string;
    /** While the dashboard is edited: the tools of the widget at a place, and what a drag does. */
    tools?: Snippet<[number]>;
    move?: (from: number, to: number) => void;
  }
  let { dashboard, chosen, tools, move }: Props = $props();
  /** In px. A chart of two rows is 220 px high, below its heading. */
  const ROW = 112,
    GAP = 24,
    HEADING = 28,
    ROW_LEAST = 88,
    WIDTH_LEAST = 1_280,
    /** The width between the margins of Letter in landscape. A4 has more. */
    PAPER = 960;
  let box = $state<HTMLElement>();
  let width = $state(0),
    screenHeight = $state(0),
    screenWidth = $state(0),
    row = $state(ROW),
    zoom = $state(1),
    dragged = $state<number>();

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

  function drop(event: DragEvent, place: number) {
    event.preventDefault();
    if (dragged !== undefined) move?.(dragged, place);
  }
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
        style:--width={widthOf(widget)}
        style:--rows={rowsOf(widget)}
        class:half={widget.show === 'figure' || widget.show === 'gauge'}
        class:edited={tools}
        class:dragged={dragged === i}
        ondragover={(event) => dragged !== undefined && event.preventDefault()}
        ondrop={(event) => drop(event, i)}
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
            <span
              class="grip"
              aria-hidden="true"
              title="Drag onto another widget to move it there"
              draggable="true"
              ondragstart={(event) => ((dragged = i), event.dataTransfer?.setData('text/plain', ''))}
              ondragend={() => (dragged = undefined)}
            ></span>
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
    grid-area: span var(--rows) / span var(--width);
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
  .dragged {
    opacity: 0.4;
  }
  .tools {
    flex-wrap: wrap;
    gap: 4px;
    margin-top: 8px;
  }
  .grip {
    width: 15px;
    height: 20px;
    margin-right: 4px;
    background: radial-gradient(var(--edge) 1.2px, #0000 1.6px) 0 0 / 5px 5px;
    cursor: grab;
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
    .grip {
      display: none;
    }
  }
</style>
