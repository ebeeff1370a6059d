<!-- One watched reading of one device, live: as a chart, or as a figure. -->
<script lang="ts">
  import { stateOf, type Alarm } from '../lib/alarm';
  import { Limits } from '../lib/limits.svelte';
  import { Newest } from '../lib/newest.svelte';
  import { excess, named, numeral, written } from '../lib/readings';
  import { device as address } from '../lib/route.svelte';
  import type { Axis } from '../lib/scale';
  import { hasStates, Series } from '../lib/series.svelte';
  import { stateName } from '../lib/states';
  import { digits, number, short } from '../lib/text';
  import { edge, MINUTE, ms, range, time } from '../lib/time.svelte';
  import Chart from './Chart.svelte';
  import Mark from './Mark.svelte';
  import None from './None.svelte';
  import Problem from './Problem.svelte';
  import Spark from './Spark.svelte';

  interface Props {
    device: string;
    module?: string;
    name: string;
    /** What people call the device. */
    label?: string;
    /** In place of the names of reading and device. */
    heading?: string;
    figure?: boolean;
    /** It colours the figure. */
    alarm?: Alarm;
    axis?: Axis;
    /** Of the chart, in px. */
    height?: number;
  }
  let {
    device,
    module = '',
    name,
    label = '',
    heading = '',
    figure = false,
    alarm,
    axis,
    height = 220,
  }: Props = $props();
  let width = $state(0);
  const series = new Series(
    () => ({ device, module, name }),
    () => Math.max(120, Math.round(width / 3)),
  );
  const newest = new Newest(() => ({ device, module }));
  const meaning = $derived(newest.meaning(name));
  const limits = new Limits(() => (module || figure ? undefined : { device, name }));
  $effect(() => series.follow({ device, module, name }));

  const last = $derived(series.buckets.at(-1));
  const isState = $derived(hasStates(series, newest.json(name)));
  const lastState = $derived(series.states.at(-1));
  const beyond = $derived(excess(last?.last, meaning));
  const until = $derived(edge(range, 0));
  /** The last reading, unless it is later than the range. */
  const earlier = $derived(newest.readings.find((it) => it.name === name && (ms(it.time) ?? 0) <= range.end));
  const sentAt = $derived(series.buckets.findLast(({ count }) => count)?.start ?? ms(earlier?.time));
  const isOld = $derived(sentAt !== undefined && sentAt + series.every + MINUTE < range.end);
  const href = $derived(`${address(device)}?${new URLSearchParams({ reading: name, ...(module && { module }) })}`);
</script>

<section>
  <div class="row head">
    <h2 class="grow cut"><a {href}>{short(heading || `${meaning.label}, ${label || newest.name || device}`)}</a></h2>
    {#if beyond}<span class="pill" title="The last value is {beyond}">Out of range</span>{/if}
    {#if !figure}<span class="dim">{meaning.unit}</span>{/if}
  </div>
  <Problem error={series.error} />
  {#if figure}
    <div class="row figure" style:color={alarm && `var(--t${alarm.severity})`}>
      {#if alarm}<Mark severity={alarm.severity} state={stateOf(alarm)} size={20} />{/if}
      {#if isState && lastState}
        {@const isStale = lastState.start + series.every + MINUTE < range.end}
        <p class="cut">
          <b class:dim={isStale}>{named(lastState.last, meaning) ?? stateName(lastState.last)}</b>
          {#if isStale}<span class="dim">at {time(lastState.start)}</span>{/if}
        </p>
      {:else if last}
        <p>
          <b class:dim={isOld}
            >{named(String(last.last), meaning) ??
              number(
                last.last,
                meaning.decimals ??
                  digits(
                    series.buckets.map((bucket) => bucket.last),
                    meaning.isExact,
                  ),
              )}</b
          > <span class="dim">{meaning.unit}{isOld && sentAt ? ` at ${time(sentAt)}` : ''}</span>
        </p>
        <Spark
          buckets={series.buckets.filter(({ start }) => start >= until - range.span)}
          from={until - range.span}
          {until}
        />
      {:else if series.isLoaded && earlier && sentAt}
        <p class="cut">
          <b class="dim"
            >{named(earlier.value, meaning) ??
              (numeral(earlier.value) ? written(earlier.value, meaning) : stateName(earlier.value))}</b
          >
          <span class="dim">{meaning.unit} at {time(sentAt)}</span>
        </p>
      {:else if series.isLoaded}<p class="dim"><None>No readings in this range</None></p>{/if}
    </div>
  {:else if isState}
    {#await import('./States.svelte') then { default: States }}<States
        label={meaning.label}
        called={meaning.states}
        source={{ device, module, name }}
        {series}
      />{/await}
  {:else}
    <Chart
      {...meaning}
      buckets={series.buckets}
      every={series.every}
      keptFrom={series.keptFrom}
      lacks={series.lacks}
      limits={limits.all}
      {axis}
      {height}
      bind:width
    />
  {/if}
</section>

<style>
  section {
    min-width: 0;
  }
  .head {
    min-height: 28px;
  }
  .figure {
    flex-wrap: wrap;
    row-gap: 0;
    min-height: 34px;
  }
  p {
    margin-right: auto;
  }
  b {
    font-size: 26px;
    line-height: 32px;
    font-weight: 600;
    letter-spacing: -0.014em;
  }
</style>
