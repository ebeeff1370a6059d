<!-- The result of a statement as bars or lines. -->
<script lang="ts">
  import { drawable, fit, grid } from '../lib/scale';
  import { STROKES } from '../lib/strokes';
  import { digits, number, short } from '../lib/text';
  import { clock, DAY, ticks, time } from '../lib/time.svelte';
  import type { Chart, Point } from './chart';

  let { chart, draw, height }: { chart: Chart; draw: 'bars' | 'lines'; height: number } = $props();
  /** In px: the room of a label, that of a category's label, and the widest bar. */
  const LABEL = 72,
    CATEGORY = 44,
    BAR_MAX = 64;
  /** Lines with more points have markers only on some. */
  const MARKERS = 24;
  /** As in the widget for consumption. The colours of lines are too loud for areas. */
  const FILLS = ['accent', 'heard', 'ink', 's4'];
  const tokenOf = (series: number) => (draw === 'bars' ? FILLS[series] : STROKES[series]?.token);
  let width = $state(0),
    tall = $state(0),
    pointer = $state<number>();
  const { axis, names, points } = $derived(chart);

  const values = $derived(points.flatMap((point) => point.values).filter((value) => value !== undefined));
  const [least, greatest] = $derived(values.length ? [Math.min(...values), Math.max(...values)] : [0, 0]);
  const scale = $derived(fit(least, draw === 'bars' ? Math.max(0, greatest) : greatest, undefined, draw === 'bars'));
  const rules = $derived(grid(scale, Math.max(2, tall / 26)));
  const places = $derived(Math.min(digits(values), rules.places + 2));
  const y = (value: number) => tall * (1 - (drawable(value) - scale[0]) / (scale[1] - scale[0]));

  /** Each point has the room of the closest two, so a missing day leaves a gap. */
  const step = $derived.by(() => {
    const distances = points.slice(1).map((point, i) => drawable(point.x) - drawable(points[i]?.x ?? 0));
    return distances.some(Boolean) ? Math.min(...distances.filter(Boolean)) : 1;
  });
  const from = $derived(drawable(points[0]?.x ?? 0) - step / 2),
    until = $derived(drawable(points.at(-1)?.x ?? 0) + step / 2);
  const x = (at: number) => width * (until > from ? (drawable(at) - from) / (until - from) : 0.5);
  const slot = $derived(Math.min(width, (width * step) / (until - from))),
    bar = $derived(Math.max(1, Math.min(BAR_MAX, (0.76 * slot) / names.length)));

  const areDays = $derived(axis === 'time' && points.every((point) => (point.x + clock.offset(point.x)) % DAY === 0));
  const named = (point: Point) => (axis === 'time' ? time(point.x, areDays ? 'day' : 'exact') : short(point.text, 60));
  const every = $derived(Math.ceil((axis === 'category' ? CATEGORY : LABEL) / (slot || 1)));
  const brief = (point: Point) =>
    axis === 'time' && until - from < 365 * DAY ? named(point).replace(/ \d{4}/, '') : named(point);
  const labels = $derived.by((): [at: number, label: string][] => {
    if (axis === 'time' && !areDays && points.length > 1) return ticks(from, until, width / LABEL);
    if (axis === 'number' && slot < LABEL && until > from) {
      const { values, places } = grid([from, until], width / LABEL);
      return values.map((value) => [value, number(value, places)]);
    }
    let free = -Infinity;
    return points
      .filter((point) => x(point.x) >= free && ((free = x(point.x) + (every - 0.5) * slot), true))
      .map((point) => [point.x, brief(point)]);
  });

  /** A null interrupts a line. */
  const line = (series: number) =>
    points
      .map((point, i) => {
        const value = point.values[series];
        if (value === undefined) return '';
        return `${points[i - 1]?.values[series] === undefined ? 'M' : 'L'}${x(point.x)} ${y(value)}`;
      })
      .join('');
  const isMarked = (series: number, i: number) =>
    i % Math.ceil(points.length / MARKERS) === 0 ||
    (points[i - 1]?.values[series] ?? points[i + 1]?.values[series]) === undefined;

  const distance = (point: Point) => Math.abs(x(point.x) - (pointer ?? 0));
  const pointed = $derived(
    pointer === undefined
      ? undefined
      : points.reduce((best, point) => (distance(point) < distance(best) ? point : best)),
  );
  const shown = (value: number | undefined) => (value === undefined ? 'no data' : number(value, places));
</script>

<div class="body" style:height="{height}px">
  <ul class="key">
    {#each names as name, i (i)}
      <li>
        <svg viewBox="-5 -5 10 10" fill="var(--{tokenOf(i)})" aria-hidden="true"
          ><path d={draw === 'bars' ? 'M-5-5h10v10h-10z' : STROKES[i]?.marker} /></svg
        ><span class="cut">{name}</span>
      </li>
    {/each}
  </ul>
  <div
    class="plot"
    role="img"
    aria-label="{names.join(', ')} as {draw}, between {shown(least)} and {shown(greatest)}"
    bind:clientWidth={width}
    bind:clientHeight={tall}
    onpointermove={({ clientX, currentTarget }) => {
      const box = currentTarget.getBoundingClientRect();
      pointer = (width * (clientX - box.left)) / box.width;
    }}
    onpointerleave={() => (pointer = undefined)}
  >
    {#if width}
      <svg>
        {#if pointed}<rect
            x={x(pointed.x) - Math.max(2, slot) / 2}
            width={Math.max(2, slot)}
            height={tall}
            fill="var(--wash)"
          />{/if}
        {#each rules.values as value, i (i)}
          <path d="M0 {Math.round(y(value)) + 0.5}H{width}" stroke="var(--line)" />
          <text x={width + 6} y={y(value) + 4}>{number(value, rules.places)}</text>
        {/each}
        {#each STROKES.slice(0, names.length) as { token, dash, marker }, series (series)}
          <g fill="var(--{tokenOf(series)})">
            {#if draw === 'lines'}<path
                class="line"
                d={line(series)}
                stroke="var(--{token})"
                stroke-dasharray={dash.join(' ')}
              />{/if}
            {#each points as point, i (i)}
              {@const value = point.values[series]}
              {#if value !== undefined && draw === 'bars'}
                <rect
                  x={x(point.x) + (series - names.length / 2) * bar}
                  y={Math.min(y(value), y(0))}
                  width={bar > 4 ? bar - 1 : bar}
                  height={Math.max(1, Math.abs(y(value) - y(0)))}
                />
              {:else if value !== undefined && isMarked(series, i)}
                <path d={marker} transform="translate({x(point.x)} {y(value)}) scale(0.8)" />
              {/if}
            {/each}
          </g>
        {/each}
      </svg>
      {#each labels as [at, label], i (i)}
        <span class="cut label" style:--x="{x(at)}px" style:max-width="{every * slot - 4}px"><bdi>{label}</bdi></span>
      {/each}
    {/if}
    {#if pointed}
      <output class:left={x(pointed.x) > width / 2}>
        <b class="cut">{named(pointed)}</b>
        {#each names as name, i (i)}<span class="cut">{name}: {shown(pointed.values[i])}</span>{/each}
      </output>
    {/if}
  </div>
</div>

<style>
  .body {
    display: flex;
    flex-direction: column;
    font-size: 12px;
  }
  .key {
    display: flex;
    flex-wrap: wrap;
    gap: 0 16px;
    color: var(--ink2);
  }
  .key li {
    display: flex;
    align-items: center;
    gap: 5px;
    max-width: 100%;
  }
  .key svg {
    flex: none;
    width: 10px;
  }
  .plot {
    position: relative;
    flex: 1;
    min-height: 32px;
    margin: 10px 54px 20px 0;
    font-size: 11px;
    color: var(--ink3);
  }
  .plot svg {
    position: absolute;
    width: 100%;
    height: 100%;
    overflow: visible;
  }
  text {
    fill: currentColor;
  }
  .line {
    fill: none;
    stroke-width: 1.75;
    stroke-linejoin: round;
  }
  .label {
    position: absolute;
    top: calc(100% + 3px);
    left: var(--x);
    /* A long label loses its start, because names mostly differ at their end. */
    direction: rtl;
    translate: max(-50%, -1 * var(--x));
  }
  output {
    position: absolute;
    top: 0;
    right: 0;
    display: grid;
    max-width: 50%;
    padding: 3px 6px;
    border-radius: 4px;
    background: var(--ink);
    color: var(--panel);
    line-height: 16px;
    pointer-events: none;
  }
  output.left {
    right: auto;
    left: 0;
  }
</style>
