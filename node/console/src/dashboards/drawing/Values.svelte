<!-- The values of one device on a drawing. They share its latest readings. -->
<script lang="ts">
  import { stateOf, type Alarm } from '../../lib/alarm';
  import type { Point } from '../../lib/dashboards';
  import { listed } from '../../lib/condition';
  import { hub } from '../../lib/hub.svelte';
  import { loaded } from '../../lib/loaded.svelte';
  import { Newest } from '../../lib/newest.svelte';
  import { excess, named, numberOf, numeral, written } from '../../lib/readings';
  import { device as address } from '../../lib/route.svelte';
  import { display, short } from '../../lib/text';
  import { clock, length, MINUTE, ms, range, SECOND, stamp } from '../../lib/time.svelte';
  import Mark from '../../parts/Mark.svelte';
  import { alarmOn } from '../alarmed.svelte';

  interface Props {
    device: string;
    module: string;
    /** Each with its number on the drawing. */
    points: (Point & { number: number })[];
    /** The open alarms of all devices, the most urgent first. */
    alarms: Alarm[];
  }
  let { device, module, points, alarms }: Props = $props();
  const OLD = 10 * MINUTE;
  const newest = new Newest(() => ({ device, module }));
  $effect(() => newest.follow());

  // In the past, a value is the last one of the range.
  const earlier = loaded((signal) => {
    const { at, span } = range,
      every = { seconds: BigInt(Math.ceil(span / SECOND)) };
    const last = async ({ reading: name }: Point) => {
      const { buckets } = await hub.readings.summarizeReadings(
        { deviceId: device, moduleId: module, name, from: stamp(at - span), until: stamp(at), every },
        { signal },
      );
      return buckets.findLast(({ last }) => last)?.last;
    };
    return at ? Promise.all(points.map(last)).then((values) => ({ at, values })) : undefined;
  });

  const values = $derived(
    points.map((point, i) => {
      const name = listed(point.reading),
        meaning = newest.meaning(name),
        latest = range.at ? undefined : newest.readings.find((each) => each.name === name);
      const json = range.at ? (earlier.value?.at === range.at ? earlier.value.values[i] : undefined) : latest?.value,
        age = clock.now - (ms(latest?.time) ?? clock.now);
      return {
        ...point,
        label: point.label || meaning.label,
        unit: json && (excess(numberOf(json), meaning) ? `${meaning.unit} (out of range)` : meaning.unit),
        age: age > OLD ? length(age) : '',
        alarm: alarmOn(alarms, { device, module, name }),
        text:
          json &&
          short(named(json, meaning) ?? (numeral(json) ? written(json, meaning) : display(JSON.parse(json))), 20),
        href: `${address(device)}?${new URLSearchParams({ reading: name, ...(module && { module }) })}`,
      };
    }),
  );
</script>

{#each values as { number, x, y, label, text, unit, age, alarm, href } (number)}
  <li
    style:--x={x}
    style:--y={y}
    style:order={number}
    class:alarmed={alarm}
    style:--alarm={alarm && `var(--t${alarm.severity})`}
  >
    <a {href} title="{newest.name || device}: {label}">
      <span class="number">{number}</span>
      <span class="label cut">{short(label, 40)}</span>
      <span class="value">
        {#if alarm}<Mark severity={alarm.severity} state={stateOf(alarm)} size={13} />{/if}
        {#if text}<b class:dim={age}>{text}</b>
        {:else if newest.problem}<span class="dim">{newest.problem}</span>
        {:else}<span class="dim" aria-hidden="true">–</span><span class="hide">no value</span>{/if}
        <span class="dim">{short(unit ?? '', 10)}{age && `${unit ? ', ' : ''}${age} ago`}</span>
      </span>
    </a>
  </li>
{/each}

<style>
  /* A value is centred on its place, unless it would leave the drawing. */
  li {
    position: absolute;
    width: max-content;
    left: calc(var(--x) * 1%);
    top: calc(var(--y) * 1%);
  }
  li {
    translate: clamp(var(--x) * -1cqw, -50%, (100 - var(--x)) * 1cqw - 100%)
      clamp(var(--y) * -1cqh, -50%, (100 - var(--y)) * 1cqh - 100%);
  }
  li:is(:hover, :focus-within),
  .alarmed {
    z-index: 1;
  }
  a {
    display: grid;
    padding: 2px 8px 3px;
    border: 1px solid var(--edge);
    border-radius: 6px;
    background: var(--panel);
  }
  a:hover {
    border-color: var(--ink2);
  }
  .alarmed a {
    border-color: var(--alarm);
    box-shadow: 0 0 0 1px var(--alarm);
  }
  .number {
    display: none;
  }
  .label {
    max-width: 140px;
    font-size: 11px;
    line-height: 14px;
    color: var(--ink2);
  }
  .value {
    display: flex;
    align-items: baseline;
    gap: 4px;
    font-size: 11px;
    line-height: 18px;
    white-space: nowrap;
  }
  .value :global(svg) {
    align-self: center;
  }
  b {
    font-size: 14px;
    font-weight: 600;
  }
  :global(.legend) li {
    position: relative;
    width: auto;
    inset: auto;
    translate: none;
    border-top: 1px solid var(--line);
  }
  :global(.legend) a {
    display: flex;
    align-items: center;
    gap: 8px;
    min-height: 31px;
    padding: 0;
    border: 0;
    box-shadow: none;
  }
  :global(.legend) .number {
    display: block;
    min-width: 16px;
    color: var(--ink3);
    font-size: 12px;
  }
  :global(.legend) .label {
    flex: 1;
    max-width: none;
    font-size: 13px;
    line-height: 20px;
  }
</style>
