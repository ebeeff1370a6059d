<!-- The latest value of a reading between two ends, with the limits of its rules: as an arc, or as an upright bar for a tank. -->
<script lang="ts">
  import { stateOf } from '../../lib/alarm';
  import { listed } from '../../lib/condition';
  import type { GaugeWidget, WidgetProps } from '../../lib/dashboards';
  import { Limits } from '../../lib/limits.svelte';
  import { loaded } from '../../lib/loaded.svelte';
  import { Newest } from '../../lib/newest.svelte';
  import { excess, named, numberOf, numeral, written } from '../../lib/readings';
  import { device as address } from '../../lib/route.svelte';
  import { drawable } from '../../lib/scale';
  import { course } from '../../lib/series.svelte';
  import { stateName } from '../../lib/states';
  import { digits, number, short } from '../../lib/text';
  import { MINUTE, ms, range, step, time } from '../../lib/time.svelte';
  import Mark from '../../parts/Mark.svelte';
  import None from '../../parts/None.svelte';
  import Problem from '../../parts/Problem.svelte';
  import { Alarmed } from '../alarmed.svelte';
  import Heading from '../Heading.svelte';

  let { widget, chosen, height }: WidgetProps<GaugeWidget> = $props();
  const OLD = 10 * MINUTE;
  /** The arc is two thirds of a circle. */
  const SWEEP = (4 / 3) * Math.PI;
  /** In px: the space for the labels of the scale, beside it and above or below it. */
  const SIDE = 30,
    EDGE = 22;
  let width = $state(0);
  const { min, max, bar } = $derived(widget);
  const source = $derived({
    device: widget.device ?? chosen,
    module: widget.module ?? '',
    name: listed(widget.reading),
  });
  const newest = new Newest(() => source),
    limits = new Limits(() => (source.module ? undefined : source)),
    alarmed = new Alarmed(() => source);
  $effect(() => newest.follow());

  // In the past, the value is the last one of the range.
  const then = loaded((signal) => {
    const { at } = range;
    if (!at) return undefined;
    return course(source, at - range.span, at, step(range.span, 120), signal).then(({ buckets }) => {
      const last = buckets.at(-1);
      return { at, last: last && { json: String(last.last), at: last.start } };
    });
  });
  const latest = $derived.by(() => {
    if (range.at) return then.value?.at === range.at ? then.value.last : undefined;
    const found = newest.readings.find(({ name }) => name === source.name);
    return found && { json: found.value, at: ms(found.time) ?? 0 };
  });
  const meaning = $derived(newest.meaning(source.name));
  const value = $derived(latest && numberOf(latest.json));
  const text = $derived(
    latest &&
      (named(latest.json, meaning) ?? (numeral(latest.json) ? written(latest.json, meaning) : stateName(latest.json))),
  );
  const isOld = $derived(latest !== undefined && latest.at + OLD + (range.at && step(range.span, 120)) < range.end);
  const beyond = $derived(excess(value, meaning));
  const { alarm } = $derived(alarmed);

  /** From 0 to 1. A value beyond an end stays at that end. */
  const share = (of: number) =>
    Math.max(0, Math.min(1, (drawable(of) - drawable(min)) / (drawable(max) - drawable(min)))) || 0;
  const radius = $derived(Math.max(38, Math.min(width / 2 - SIDE, (height - 2 * EDGE) / 1.5, 140)));
  const thick = $derived(bar ? Math.max(24, Math.min(88, width / 4)) : Math.max(6, radius / 5));
  const tall = $derived(bar ? Math.min(height, Math.max(120, width)) : 1.5 * radius + 2 * EDGE);
  const left = $derived(Math.max(SIDE + 8, width / 2 - thick - 8));
  /** A point of the scale, `out` px from its outer edge. */
  function point(part: number, out: number): [x: number, y: number] {
    if (bar) return [left - out, tall - 8 - part * (tall - 16)];
    const angle = (part - 0.5) * SWEEP;
    return [width / 2 + (radius + out) * Math.sin(angle), EDGE + radius - (radius + out) * Math.cos(angle)];
  }
  function along(from: number, to: number, out: number): string {
    const arc = `A${radius + out} ${radius + out} 0 ${Number((to - from) * SWEEP > Math.PI)} 1 `;
    return `M${point(from, out)}${bar ? 'L' : arc}${point(to, out)}`;
  }
  const marks = $derived(
    limits.all
      .filter((limit) => limit.value >= min && limit.value <= max)
      .map((limit) => ({ ...limit, part: share(limit.value) })),
  );
  /** An end has no label where a limit has one. */
  const ends = $derived(
    [min, max].filter((end) => !bar || marks.every(({ part }) => Math.abs(part - share(end)) * tall > 14)),
  );
  const label = (of: number) => number(of, digits([of]));
  /** In px: the type size at which the value fits beside the bar or into the arc. If that is too small, it stands below. */
  const size = $derived(
    Math.min(32, (bar ? width - left - thick - 12 : 1.8 * (radius - thick)) / (0.68 * Math.max(5, text?.length ?? 0))),
  );
  const isBelow = $derived(size < 13);
</script>

<section style:--fill={alarm && `var(--s${alarm.severity})`} style:--text={alarm && `var(--t${alarm.severity})`}>
  <Heading
    text={widget.label || `${meaning.label}, ${newest.name || source.device}`}
    href="{address(source.device)}?{new URLSearchParams({
      reading: source.name,
      ...(source.module && { module: source.module }),
    })}"
  >
    {#if beyond}<span class="pill" title="The last value is {beyond}">Out of range</span>{/if}
  </Heading>
  <Problem error={range.at ? then.error : undefined} />
  <div class="gauge" class:bar bind:clientWidth={width}>
    <svg
      height={tall}
      role="img"
      aria-label="Scale from {label(min)} to {label(max)}{marks.map((mark) => `, alarm ${mark.label}`).join('')}"
    >
      <path class="track" d={along(0, 1, -thick / 2)} stroke-width={thick} />
      {#if value !== undefined}<path
          class="level"
          class:old={isOld}
          d={along(0, share(value), -thick / 2)}
          stroke-width={thick}
        />{/if}
      {#each marks as { part, above, severity, value }, i (i)}
        {@const [x, y] = point(part, bar ? 10 : 16)}
        <g style:color="var(--t{severity})">
          <path d={above ? along(part, 1, 4) : along(0, part, 4)} stroke-width="2" />
          <path d="M{point(part, -thick)}L{point(part, 7)}" stroke-width="1.5" />
          <text {x} {y}>{label(value)}</text>
        </g>
      {/each}
      {#each ends as end, i (i)}
        {@const [x, y] = point(share(end), bar ? 10 : -thick / 2)}
        <text {x} y={bar ? y : y + thick / 4 + 11}>{label(end)}</text>
      {/each}
    </svg>
    <p
      style:left="{bar ? left + thick + 12 : width / 2 - radius + thick}px"
      style:right="{bar ? 0 : width / 2 - radius + thick}px"
      style:top="{bar ? tall / 2 : EDGE + radius}px"
      style:--size="{isBelow ? 15 : size}px"
      class:below={isBelow}
    >
      {#if text !== undefined}<b class="cut" class:dim={isOld}>{short(text, 40)}</b>{/if}
      <span class="row dim">
        {#if alarm}<Mark severity={alarm.severity} state={stateOf(alarm)} />{/if}
        {#if latest}{meaning.unit}{isOld ? ` at ${time(latest.at)}` : ''}{:else}<None
            >{newest.problem || 'no value'}</None
          >{/if}
      </span>
    </p>
  </div>
</section>

<style>
  .gauge {
    position: relative;
  }
  svg[role] {
    display: block;
    width: 100%;
    overflow: visible;
    color: var(--ink3);
  }
  path {
    fill: none;
    stroke: currentColor;
  }
  .track {
    stroke: var(--line);
  }
  .level {
    stroke: var(--fill, var(--edge));
  }
  .old {
    opacity: 0.5;
  }
  text {
    fill: currentColor;
    font-size: 11px;
    text-anchor: middle;
    dominant-baseline: central;
  }
  .bar text {
    text-anchor: end;
  }
  p {
    position: absolute;
    translate: 0 -50%;
    display: flex;
    flex-direction: column;
    align-items: center;
    text-align: center;
  }
  .bar p {
    align-items: start;
    text-align: left;
  }
  .gauge .below {
    position: static;
    translate: none;
    align-items: center;
  }
  .row {
    gap: 5px;
  }
  b {
    max-width: 100%;
    font-size: var(--size);
    line-height: 1.2;
    font-weight: 600;
    letter-spacing: -0.014em;
  }
  b:not(.dim) {
    color: var(--text);
  }
</style>
