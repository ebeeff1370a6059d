<!-- What the whole hub received, over seven times the chosen range. Drag the window, and everything on the page follows. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { alarms } from '../lib/alarms.svelte';
  import { keys } from '../lib/keys.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { colour, theme } from '../lib/theme.svelte';
  import { clock, DAY, range, SPANS, step, ticks, time } from '../lib/time.svelte';
  import { counts } from '../lib/volume.svelte';
  import TimeField from './TimeField.svelte';

  const HEIGHT = 60,
    FLOOR = 17,
    BUCKETS = 120,
    REST = 120;
  let canvas = $state<HTMLCanvasElement>();
  let width = $state(0);
  /** The end of the window while it is dragged. The page follows when the pointer rests, because each time costs the hub a read. */
  let dragged = $state(0);
  let resting: ReturnType<typeof setTimeout> | undefined;
  let typed = $state<{ from: number; until: number }>();

  const whole = $derived(Math.min(range.span * 7, Math.max(365 * DAY, range.span * 2)));
  const every = $derived(step(whole, BUCKETS));
  // It is asked anew when a bucket is complete, and only while somebody looks.
  const until = $derived(Math.ceil(clock.now / every) * every);
  const from = $derived(until - whole);
  const received = loaded((signal) => counts(from, until, every, signal));
  // Counts of a shorter time say more exactly how old the data is.
  $effect(() => {
    const known = received.value,
      first = known?.counts.findIndex((count) => count > 0) ?? -1;
    if (known && first >= 0) untrack(() => range.begin(known.start + first * known.every));
  });

  $effect(() =>
    keys.add(
      { key: '[', does: 'move the time range back', press: () => range.move(-0.5) },
      { key: ']', does: 'move the time range forward', press: () => range.move(0.5) },
      { key: 'l', does: 'return to the live view', press: () => range.live() },
    ),
  );

  const x = (at: number) => ((at - from) / (until - from)) * width;

  $effect(() => {
    const context = canvas?.getContext('2d');
    if (!canvas || !context || !width) return;
    void theme.name;
    const ratio = devicePixelRatio || 1;
    [canvas.width, canvas.height] = [width * ratio, HEIGHT * ratio];
    context.scale(ratio, ratio);
    const end = dragged || range.end,
      left = x(end - range.span);
    draw(context, left, Math.max(x(end), left + 3));
  });

  function draw(context: CanvasRenderingContext2D, left: number, right: number) {
    const height = HEIGHT - FLOOR;
    context.fillStyle = colour('panel');
    context.beginPath();
    context.roundRect(left, 8, right - left, height - 8, 3);
    context.fill();
    for (const [token, clips] of [
      [
        'edge',
        [
          [0, left],
          [right, x(clock.now)],
        ],
      ],
      ['accent', [[left, right]]],
    ] as const) {
      context.save();
      context.beginPath();
      for (const [begin, end] of clips) context.rect(begin, 0, end - begin, height);
      context.clip();
      context.fillStyle = colour(token);
      context.globalAlpha = 0.34;
      drawCounts(context, height);
      context.restore();
    }
    for (const { severity, raised } of alarms.open) {
      context.fillStyle = colour(`s${severity}`);
      if (raised >= from) context.fillRect(Math.min(width - 3, Math.round(x(raised))), 10, 2, 8);
    }
    context.strokeStyle = colour('accent');
    context.beginPath();
    context.roundRect(left + 0.5, 8.5, Math.max(3, right - left - 1), height - 9, 3);
    context.stroke();
    context.font = `11px ${colour('sans')}`;
    context.fillStyle = colour('ink3');
    for (const [at, label] of ticks(from, until, width / 90)) {
      context.fillRect(Math.round(x(at)), height, 1, 4);
      if (x(at) < width - 40) context.fillText(label, x(at) + 4, HEIGHT - 5);
    }
  }

  /** The counts as an area: a time without messages is at the floor. */
  function drawCounts(context: CanvasRenderingContext2D, height: number) {
    const known = received.value;
    if (!known) return;
    let y = height;
    const most = Math.max(1, ...known.counts);
    context.beginPath();
    context.moveTo(x(known.start), height);
    known.counts.forEach((value, i) => {
      // The last bucket is not complete. It is as high as it will be, or as the one before while too little of it is known.
      const begin = known.start + i * known.every,
        part = Math.min(1, (received.at - begin) / known.every);
      const whole = part > 0.3 ? value / part : (known.counts[i - 1] ?? value);
      y = height - (Math.min(most, whole) / most) * (height - 14);
      context.lineTo(x(begin + known.every / 2), y);
    });
    context.lineTo(width, y);
    context.lineTo(width, height);
    context.fill();
  }

  function drag(event: PointerEvent) {
    if (!(event.buttons & 1)) return;
    (event.target as Element).setPointerCapture(event.pointerId);
    const middle = from + (event.offsetX / width) * (until - from),
      end = Math.max(middle + range.span / 2, from + range.span);
    dragged = Math.min(end, clock.now);
    clearTimeout(resting);
    resting = setTimeout(() => {
      dragged = 0;
      if (end >= clock.now - range.span * 0.04) range.live();
      else range.show(end - range.span, end);
    }, REST);
  }

  function choose(select: HTMLSelectElement) {
    if (select.value !== 'typed') return range.choose(select.value);
    select.value = range.name;
    typed = { from: range.start, until: range.end };
  }

  function show(event: SubmitEvent) {
    event.preventDefault();
    if (typed) range.show(Math.min(typed.from, typed.until), Math.max(typed.from, typed.until), true);
    typed = undefined;
  }

  function press(event: KeyboardEvent) {
    const part = { ArrowLeft: -0.25, ArrowRight: 0.25, Home: -6, End: 9 }[event.key];
    if (!part) return;
    event.preventDefault();
    range.move(part);
  }
</script>

<section class="ribbon" aria-label="Time">
  <label>
    <span class="hide">Range</span>
    <select value={range.name} onchange={(event) => choose(event.currentTarget)}>
      {#if range.isFixed}<option value="">Custom</option>{/if}
      {#each SPANS as [name, label] (name)}<option value={name}>{label}</option>{/each}
      <option value="typed">From, to…</option>
    </select>
  </label>
  {#if typed}
    <form class="panel" onsubmit={show}>
      <TimeField label="From" at={typed.from} set={(at) => typed && (typed.from = at)} />
      <TimeField label="To" at={typed.until} set={(at) => typed && (typed.until = at)} />
      <div class="row">
        <button class="btn go">Show</button><button type="button" class="btn" onclick={() => (typed = undefined)}
          >Close</button
        >
      </div>
    </form>
  {/if}
  <div class="line" bind:clientWidth={width}>
    <canvas
      bind:this={canvas}
      role="slider"
      tabindex="0"
      aria-label="Time shown"
      aria-valuemin={0}
      aria-valuemax={100}
      aria-valuenow={Math.max(0, Math.round(((range.end - from) / (until - from)) * 100))}
      aria-valuetext="{time(range.start)} to {range.isLive ? 'now' : time(range.end)}"
      onpointerdown={drag}
      onpointermove={drag}
      onkeydown={press}
    ></canvas>
  </div>
  <div class="clock">
    <b>{time(range.end, range.isLive ? 'hms' : 'full')}</b>
    {#if range.isLive}
      <button onclick={() => clock.toggleUtc()} disabled={clock.zone === 'UTC'}
        >Live, {clock.label === 'UTC' ? 'UTC' : 'local time'}</button
      >
    {:else}
      <button class="back" onclick={() => range.live()}>Back to now</button>
    {/if}
  </div>
</section>

<style>
  form {
    position: absolute;
    top: 52px;
    z-index: 2;
    display: grid;
    gap: 12px;
    border-color: var(--edge);
  }
  .ribbon {
    position: relative;
    display: flex;
    align-items: center;
    gap: 14px;
    padding: 0 20px 0 4px;
    min-width: 0;
  }
  .line {
    flex: 1;
    min-width: 0;
    height: 60px;
  }
  canvas {
    display: block;
    width: 100%;
    height: 60px;
    cursor: grab;
    touch-action: none;
  }
  select {
    border: 1px solid var(--edge);
    border-radius: 6px;
    font-weight: 600;
    height: 30px;
    padding: 0 24px 0 10px;
  }
  .clock {
    text-align: right;
    line-height: 16px;
    width: 112px;
    flex: none;
  }
  .clock b {
    display: block;
    font-size: 15px;
    font-weight: 600;
  }
  .clock button {
    min-height: 20px;
    border: 0;
    padding: 0;
    background: none;
    color: var(--ink3);
    font-size: 11px;
    cursor: pointer;
  }
  .clock button:disabled {
    cursor: default;
  }
  .clock .back {
    color: var(--accent);
    font-weight: 600;
  }
  @media (max-width: 760px) {
    .ribbon {
      padding: 0 12px;
      gap: 8px;
    }
    .clock {
      width: auto;
    }
  }
</style>
