<!-- Where devices are, and where they have been. One call returns the positions of 500 devices. -->
<script lang="ts">
  import { stateOf, title } from '../../lib/alarm';
  import { Open } from '../../lib/alarms.svelte';
  import type { MapWidget, WidgetProps } from '../../lib/dashboards';
  import { loaded } from '../../lib/loaded.svelte';
  import { inNextTask } from '../../lib/paint';
  import { device } from '../../lib/route.svelte';
  import { session } from '../../lib/session.svelte';
  import { count, counted, short } from '../../lib/text';
  import { theme } from '../../lib/theme.svelte';
  import { range, SECOND, time } from '../../lib/time.svelte';
  import Age from '../../parts/Age.svelte';
  import Mark from '../../parts/Mark.svelte';
  import None from '../../parts/None.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Heading from '../Heading.svelte';
  import { markers, MARKERS_MAX, type Marker } from '../map/positions';
  import { Tracks } from '../map/tracks.svelte';
  import type { Viewport } from '../map/viewport';
  import { polled } from '../rota.svelte';

  let { widget, where, height }: WidgetProps<MapWidget> = $props();
  /** Of more devices, only the selected one has a track. */
  const TRACKS_MAX = 12,
    SUGGESTED = 12;
  const id = $props.id(),
    alarms = new Open();
  let element = $state<HTMLElement>(),
    viewport = $state.raw<Viewport>(),
    width = $state(0);
  let selected = $state(''),
    typed = $state(''),
    isFailing = $state(false),
    isEditing = $state(false),
    isChoosing = $state(false);

  const found = polled(
    (signal) => {
      const [devices, { latitude, longitude }] = [where, widget];
      return () => markers(devices, { latitude, longitude }, signal);
    },
    () => 3 * SECOND,
  );
  const moving = $derived(found.value?.filter(({ coordinates }) => coordinates) ?? []);
  const tracks = new Tracks(() =>
    !widget.tracks ? [] : moving.length <= TRACKS_MAX ? moving : moving.filter((marker) => marker.id === selected),
  );
  /** In the past, a device with a track is at its end. */
  const earlier = (marker: Marker): Marker[] => {
    const fixes = tracks.all.get(marker.id);
    return fixes ? fixes.slice(-1).map((last) => ({ ...marker, ...last })) : [marker];
  };
  const shown = $derived((range.at ? found.value?.flatMap(earlier) : found.value) ?? []);
  const isCurrent = $derived(Boolean(range.at) && moving.some((marker) => !tracks.all.has(marker.id)));
  const chosen = $derived(selected ? shown.find((marker) => marker.id === selected) : undefined),
    alarm = $derived(alarms.worst.get(selected));
  const heading = $derived(widget.label || 'Map');

  const suggested = $derived.by(() => {
    const wanted = typed.trim().toLowerCase(),
      some: Marker[] = [];
    for (const marker of shown)
      if (`${marker.id} ${marker.name}`.toLowerCase().includes(wanted) && some.push(marker) === SUGGESTED) break;
    return some;
  });
  function find() {
    const marker = typed.trim() ? (shown.find((each) => each.id === typed.trim()) ?? suggested[0]) : undefined;
    selected = marker?.id ?? '';
    if (marker) viewport?.centre(marker);
  }

  // Leaflet is evaluated in one task and started in the next, while the hub finds the positions.
  const library = loaded(() => import('../map/viewport').then(inNextTask));
  const geofences = loaded(() => viewport && import('../map/Geofences.svelte'));
  const streets = loaded(() => (isChoosing ? import('../map/Streets.svelte') : undefined));
  $effect(() => {
    if (!element || !library.value) return;
    const made = (viewport = new library.value.Viewport(element, session.map.tiles, {
      selected: (id) => ([selected, typed] = [id, '']),
      failing: (is) => (isFailing = is),
    }));
    return () => made.destroy();
  });
  $effect(() => {
    (void width, void height);
    viewport?.resized();
  });
  $effect(() => {
    void theme.name;
    viewport?.show({ markers: shown, tracks: tracks.all, alarms: alarms.worst, selected });
  });
</script>

<section>
  <Heading text={heading} href="/devices?q={encodeURIComponent(where)}">
    {#if found.value}<span class="dim total"
        >{isCurrent ? 'Current positions, ' : ''}{shown.length >= MARKERS_MAX
          ? `only ${count(shown.length)} of the matching devices`
          : counted(shown.length, 'device')}</span
      >{/if}
  </Heading>
  <Problem error={found.error ?? tracks.error ?? library.error ?? geofences.error ?? streets.error ?? alarms.error} />
  <div class="frame" style:--height="{height - 34}px" bind:clientWidth={width}>
    <div
      class="map"
      role="application"
      aria-label="{heading}: {counted(shown.length, 'device')}. Arrow keys pan, plus and minus zoom."
      bind:this={element}
    ></div>
    <div class="zoom">
      <button type="button" class="btn" aria-label="Zoom in" onclick={() => viewport?.zoom(1)}>+</button>
      <button type="button" class="btn" aria-label="Zoom out" onclick={() => viewport?.zoom(-1)}>−</button>
      <button type="button" class="btn" aria-label="Show all devices" onclick={() => viewport?.showAll()}>all</button>
    </div>
    {#if found.value && !shown.length && !isEditing}<p class="none mid">
        <None>{found.value.length ? 'No positions in this range.' : 'No matching device has a position.'}</None>
      </p>{/if}
    {#if isFailing || (session.map.tiles && session.map.attribution)}<p class="credit">
        {#if isFailing}The tile server does not answer.{/if}
        {#if session.map.attribution.includes('OpenStreetMap')}<a
            href="https://www.openstreetmap.org/copyright"
            target="_blank"
            rel="noreferrer">{session.map.attribution}</a
          >{:else}{session.map.attribution}{/if}
      </p>{/if}
  </div>
  <div class="row below">
    <p class="grow row" role="status">
      {#if chosen}
        {#if alarm}<Mark severity={alarm.severity} state={stateOf(alarm)} size={13} />{/if}
        <a class="cut" href={device(chosen.id)}>{short(chosen.name, 80)}</a>
        {#if alarm}<span class="mid cut">{short(title(alarm), 60)}</span>{/if}
        <span class="dim" aria-live="off">
          {chosen.latitude.toFixed(5)}, {chosen.longitude.toFixed(5)}{#if chosen.at}, {#if range.at}at {time(
                chosen.at,
              )}{:else}<Age at={chosen.at} ago />{/if}{/if}{chosen.isConnected || range.at ? '' : ', not connected'}
        </span>
      {:else if typed.trim() && !suggested.length}<span class="dim">No such device on this map.</span>
      {:else if widget.tracks && moving.length > TRACKS_MAX}<span class="dim">Select a device to see its track.</span
        >{/if}
    </p>
    {#if session.may('cluster-admin')}<button
        type="button"
        class="btn choose"
        aria-expanded={isChoosing}
        onclick={() => (isChoosing = !isChoosing)}>Streets</button
      >{/if}
    <button type="button" class="btn" aria-expanded={isEditing} onclick={() => (isEditing = !isEditing)}
      >Geofences</button
    >
    <input
      class="input"
      type="search"
      bind:value={typed}
      onchange={find}
      onkeydown={({ key }) => key === 'Enter' && find()}
      list={id}
      aria-label="Find a device on {heading}"
      placeholder="Find a device"
      spellcheck="false"
      autocomplete="off"
    />
    <datalist {id}
      >{#each suggested as marker (marker.id)}<option value={marker.id}>{marker.name}</option>{/each}</datalist
    >
  </div>
  {#if isChoosing && streets.value}<div class="choose"><streets.value.default /></div>{/if}
  {#if viewport && geofences.value}<geofences.value.default {viewport} isOpen={isEditing} />{/if}
</section>

<style>
  .total {
    font-size: 12px;
  }
  .frame {
    position: relative;
    isolation: isolate;
    height: var(--height);
    min-height: 120px;
  }
  .frame > .map {
    position: relative;
    height: 100%;
    border-radius: 8px;
    background: var(--sunk);
    font: inherit;
    z-index: 0;
  }
  .map :global(canvas) {
    position: absolute;
    inset: 0;
    z-index: 500;
    width: 100%;
    height: 100%;
    pointer-events: none;
  }
  .map :global(.dots) {
    image-rendering: pixelated;
  }
  .map:global(.pointing) {
    cursor: pointer;
  }
  /* Colour is for devices and alarms, so the tiles are nearly grey. */
  .map :global(.leaflet-tile-pane) {
    filter: saturate(0.25);
    opacity: 0.8;
  }
  :global([data-theme='dark']) .map :global(.leaflet-tile-pane) {
    filter: invert(1) hue-rotate(180deg) saturate(0.25);
  }
  .map :global(.leaflet-control-scale-line) {
    border-width: 0 1px 1px;
    border-color: var(--edge);
    background: var(--sunk);
    color: var(--ink2);
    font-size: 11px;
    text-shadow: none;
  }
  .zoom {
    position: absolute;
    top: 24px;
    right: 8px;
    display: grid;
    gap: 4px;
  }
  .zoom .btn {
    justify-content: center;
    width: 28px;
    padding: 0;
  }
  .zoom .btn:last-child {
    font-size: 11px;
  }
  .none {
    position: absolute;
    inset: 0;
    display: grid;
    place-items: center;
    padding: 0 44px;
    text-align: center;
    pointer-events: none;
  }
  .credit {
    position: absolute;
    right: 0;
    bottom: 0;
    max-width: calc(100% - 120px);
    padding: 0 8px;
    border-radius: 6px 0 8px;
    background: var(--sunk);
    color: var(--ink2);
    font-size: 11px;
    line-height: 18px;
  }
  .credit a {
    text-decoration: underline;
  }
  /* Saving the streets reloads the page, which would lose the draft of a dashboard. */
  :global(:is(.edited, .grid-stack)) .choose {
    display: none;
  }
  .below {
    flex-wrap: wrap;
    justify-content: end;
    margin-top: 6px;
  }
  .below p {
    flex-basis: 160px;
    flex-wrap: wrap;
    gap: 0 8px;
    font-size: 12px;
  }
  .below a {
    font-size: 13px;
    line-height: 24px;
    font-weight: 600;
    text-decoration: underline;
    text-decoration-color: var(--edge);
    text-underline-offset: 3px;
  }
  .input {
    width: 160px;
    min-height: 28px;
    padding-block: 2px;
  }
  :global(.wall) :is(.zoom, .below) {
    display: none;
  }
  :global(.wall) .frame {
    height: calc(var(--height) + 34px);
  }
</style>
