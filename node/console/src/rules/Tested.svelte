<!-- When a rule would have raised alarms: a device each row, on the axis of the chart above. -->
<script lang="ts">
  import type { Interval } from '../lib/backtest.svelte';
  import type { Severity } from '../lib/alarm';
  import { count } from '../lib/text';
  import { ticks } from '../lib/time.svelte';
  import Csv from '../parts/Csv.svelte';

  interface Props {
    alarms: Interval[];
    /** What the intervals are called, in the plural. */
    noun: string;
    severity: Severity;
    from: number;
    until: number;
    chosen: string;
    choose: (device: string, module: string) => void;
  }
  let { alarms, noun, severity, from, until, chosen, choose }: Props = $props();
  const SHOWN = 14,
    WIDTH = 1_000;
  let width = $state(0);

  const rows = $derived.by(() => {
    const found = new Map<string, Interval[]>();
    for (const each of alarms) {
      const key = `${each.deviceId}${each.moduleId && `/${each.moduleId}`}`,
        known = found.get(key);
      if (known) known.push(each);
      else found.set(key, [each]);
    }
    return [...found].sort(([, a], [, b]) => b.length - a.length);
  });
  const x = (at: number) => Math.max(0, Math.min(WIDTH, ((at - from) / (until - from)) * WIDTH));
  const path = (intervals: Interval[]) =>
    intervals
      .map(({ raised, cleared }) => {
        const left = Math.min(x(raised), WIDTH - 3),
          right = Math.max(left + 3, x(cleared ?? until));
        return `M${left.toFixed(1)} 0H${right.toFixed(1)}V10H${left.toFixed(1)}Z`;
      })
      .join('');
  const exported = () => [
    ['Device', 'Module', 'Raised', 'Cleared'],
    ...alarms.map(({ deviceId, moduleId, raised, cleared }) => [
      deviceId,
      moduleId,
      new Date(raised),
      cleared ? new Date(cleared) : undefined,
    ]),
  ];
</script>

<ul>
  {#each rows.slice(0, SHOWN) as [key, intervals] (key)}
    {@const [{ deviceId, moduleId } = { deviceId: '', moduleId: '' }] = intervals}
    <li>
      <button type="button" class="mono cut" aria-pressed={key === chosen} onclick={() => choose(deviceId, moduleId)}
        >{key}</button
      >
      <svg viewBox="0 0 {WIDTH} 10" preserveAspectRatio="none" aria-hidden="true"
        ><path class="p{severity}" d={path(intervals)} /></svg
      >
      <span class="num">{count(intervals.length)}<span class="hide">{` ${noun}`}</span></span>
    </li>
  {/each}
</ul>
<div class="axis">
  <div aria-hidden="true" bind:clientWidth={width}>
    {#each ticks(from, until, width / 66) as [at, label] (at)}
      {@const place = ((at - from) / (until - from)) * 100}
      {#if place > 3 && place < 97}<small style:left="{place}%">{label}</small>{/if}
    {/each}
  </div>
  {#if alarms.length}<Csv name="{noun} of the test" rows={exported} />{/if}
</div>
{#if rows.length > SHOWN}<p class="dim">And {count(rows.length - SHOWN)} more devices with fewer {noun}.</p>{/if}

<style>
  li,
  .axis {
    display: grid;
    grid-template-columns: 104px minmax(0, 1fr) 34px;
    gap: 12px;
    align-items: center;
  }
  li {
    height: 24px;
  }
  button {
    min-height: 24px;
    padding: 0;
    border: 0;
    background: none;
    color: var(--ink2);
    text-align: left;
    cursor: pointer;
  }
  button:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
  [aria-pressed='true'] {
    color: var(--ink);
    font-weight: 600;
  }
  svg {
    display: block;
    width: 100%;
    height: 14px;
    background: var(--sunk);
  }
  .p1 {
    fill: var(--s1);
  }
  .p2 {
    fill: var(--s2);
  }
  .p3 {
    fill: var(--s3);
  }
  .p4 {
    fill: var(--s4);
  }
  .axis {
    height: 24px;
  }
  .axis div {
    grid-column: 2;
    position: relative;
    height: 20px;
  }
  small {
    position: absolute;
    top: 2px;
    translate: -50%;
    font-size: 11px;
    line-height: 16px;
    color: var(--ink3);
    white-space: nowrap;
  }
</style>
