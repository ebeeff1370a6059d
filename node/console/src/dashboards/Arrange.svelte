<!-- The widgets of a draft, to drag and to resize. Gridstack is loaded only with this file. -->
<script lang="ts">
  import { GridStack, type GridItemHTMLElement } from 'gridstack';
  import 'gridstack/dist/gridstack.css';
  import type { Snippet } from 'svelte';

  import type { Dashboard, Widget as Shown } from '../lib/dashboards';
  import { placesOf, rowsOf, widthOf } from './kinds';
  import { COLUMNS, GAP, HEADING, HEIGHT_MAX, inReadingOrder, ROW } from './layout';
  import Widget from './Widget.svelte';

  interface Props {
    draft: Dashboard;
    chosen: string;
    /** The tools of the widget at an index. */
    tools: Snippet<[number]>;
  }
  let { draft = $bindable(), chosen, tools }: Props = $props();
  const places = $derived(placesOf(draft.widgets)),
    items = new Map<Shown, GridItemHTMLElement>();
  let list = $state<HTMLElement>(),
    grid = $state.raw<GridStack | null>(),
    isLoading = false;

  $effect(() => {
    const options = { column: COLUMNS, cellHeight: ROW + GAP, margin: 6, animate: false, alwaysShowResizeHandle: true };
    const made = GridStack.init(options, list);
    grid = made?.on('change', () => isLoading || take());
    return () => made?.destroy(false);
  });

  // The draft is the truth: the grid is loaded from it after each change.
  $effect(() => {
    if (!grid) return;
    const focused = document.activeElement;
    isLoading = true;
    grid.batchUpdate().removeAll(false, false);
    for (const [i, { column, row, width, height }] of places.entries()) {
      const item = items.get(draft.widgets[i] as Shown);
      if (item) grid.makeWidget(item, { x: column - 1, y: row - 1, w: width, h: height, maxH: HEIGHT_MAX });
    }
    grid.batchUpdate(false);
    isLoading = false;
    if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus();
  });

  /** Writes the places into the draft. A phone shows the widgets in their order, so that follows the places. */
  function take() {
    const moved = draft.widgets.map((widget) => {
      const { x = 0, y = 0, w = 1, h = 1 } = items.get(widget)?.gridstackNode ?? {};
      return { widget, column: x + 1, row: y + 1, width: w, height: h };
    });
    draft.widgets = moved.sort(inReadingOrder).map(({ widget, column, row, width, height }) => {
      if (width !== widthOf(widget)) widget.width = width;
      if (height !== rowsOf(widget)) widget.height = height;
      return Object.assign(widget, { column, row });
    });
  }

  /** Gridstack reorders the children of its list. So Svelte keeps only an empty wrapper of each in its own order. */
  function adopt(item: HTMLElement, widget: Shown) {
    items.set(widget, item);
    list?.append(item);
    return { destroy: () => (items.delete(widget), item.remove()) };
  }
</script>

<p class="dim">Drag a widget to move it, or its lower right corner to resize it. Point at it for its buttons.</p>
<ul class="grid-stack" bind:this={list}></ul>
{#each draft.widgets as widget, i (widget)}
  <ul hidden>
    <li use:adopt={widget}>
      <div class="grid-stack-item-content">
        <div class="shown">
          <Widget
            {widget}
            deviceType={draft.deviceType}
            {chosen}
            height={rowsOf(widget) * (ROW + GAP) - GAP - HEADING}
          />
        </div>
        <div
          class="row tools"
          class:right={(places[i]?.column ?? 0) > COLUMNS / 2}
          role="group"
          aria-label="Widget {i + 1}"
        >
          {@render tools(i)}
        </div>
      </div>
    </li>
  </ul>
{/each}

<style>
  .grid-stack {
    margin: 8px -6px 0;
  }
  li:is(:hover, :focus-within) {
    z-index: 2;
  }
  li > div.grid-stack-item-content.grid-stack-item-content {
    overflow: hidden;
    border: 1px dashed var(--edge);
    border-radius: 6px;
    background: var(--panel);
    box-shadow: none;
    cursor: grab;
  }
  li:is(:hover, :focus-within) > div.grid-stack-item-content.grid-stack-item-content {
    overflow: visible;
    border-color: var(--accent);
  }
  /* A drag must not move a map, or press a switch. */
  .shown {
    height: 100%;
    padding: 2px 9px;
    overflow: hidden;
    isolation: isolate;
    user-select: none;
  }
  .shown,
  .shown :global(*) {
    pointer-events: none !important;
  }
  .tools {
    position: absolute;
    top: 24px;
    left: 4px;
    flex-wrap: wrap;
    gap: 0 4px;
    width: 236px;
    padding: 3px 4px 0;
    border: 1px solid var(--line);
    border-radius: 6px;
    background: var(--panel);
    opacity: 0;
  }
  .right {
    left: auto;
    right: 22px;
  }
  li:is(:hover, :focus-within):not(:global(.ui-draggable-dragging, .ui-resizable-resizing)) .tools {
    opacity: 1;
  }
  .grid-stack :global(.placeholder-content) {
    border-radius: 6px;
    background: var(--wash);
  }
  li > :global(.ui-resizable-handle.ui-resizable-se) {
    transform: none;
    border: solid var(--edge);
    border-width: 0 3px 3px 0;
    border-bottom-right-radius: 6px;
    background: none;
  }
</style>
