<!-- A chart over the range of the page. Drag to zoom, double click to go back; T shows the figures as a table. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { figures, Plot, type Lane, type Limit, type Mark } from '../lib/plot';
  import { increase, type Meaning } from '../lib/readings';
  import type { Bucket } from '../lib/series.svelte';
  import { tables } from '../lib/keys.svelte';
  import { digits, number } from '../lib/text';
  import { theme } from '../lib/theme.svelte';
  import { clock, edge, range, time, type Times } from '../lib/time.svelte';

  interface Props extends Partial<Meaning> {
    label: string;
    buckets: Bucket[];
    every: number;
    /** Retention has removed the messages before this time. */
    keptFrom?: number;
    lanes?: Lane[];
    /** Where rules raise alarms. */
    limits?: Limit[];
    away?: Mark[];
    zero?: boolean;
    /** Shows the greatest, mean and least value beside the chart. */
    summary?: boolean;
    /** Other times than those of the page. */
    times?: Times;
    width?: number;
    height: number;
  }
  let { label: name, unit = '', decimals, counter = false, buckets, every, keptFrom, lanes = [], limits = [], away = [], zero = false, summary = false, times = range, width = $bindable(0), height }: Props = $props();

  let box = $state<HTMLElement>();
  let at = $state<number | null>(null);
  let plot: Plot | undefined;

  // The picture changes when it moves by a pixel, and not on a timer. A new reading does not wait for the next tick of the clock.
  const until = $derived(Math.max(edge(times, width), times.isLive ? (buckets.at(-1)?.start ?? 0) : 0));
  const from = $derived(until - times.span);
  const left = $derived(summary && width > 560 ? 116 : lanes.length ? 68 : 0);
  const places = $derived(decimals ?? digits(buckets.slice(-200).map(({ last }) => last)));
  const said = $derived(figures(buckets, from, until));
  const grown = $derived(counter ? number(increase(buckets.filter(({ start }) => start > from - every)), places) : '');
  const picture = $derived({ buckets, every, keptFrom, from, until, places, lanes, limits, away, zero, left });
  const pointed = $derived(at === null ? undefined : buckets.findLast(({ start }) => start <= (at ?? 0) && start > (at ?? 0) - 4 * every));
  const extent = $derived(said && (counter ? `increased by ${grown}` : `between ${number(said.least, places)} and ${number(said.greatest, places)}`));
  const cut = $derived(keptFrom !== undefined && keptFrom > from ? `. Retention has removed the messages before ${time(keptFrom)}` : '');
  const sentence = $derived(`${name}: ${extent ? `${number(buckets.at(-1)?.last ?? 0, places)} ${unit}, ${extent}` : 'no readings'}${cut}`);

  $effect(() => {
    if (!box) return;
    const made = new Plot(box, untrack(() => picture), (begin, end) => range.show(begin, end, true), (value) => (at = value));
    const observer = new ResizeObserver(() => made.resize());
    observer.observe(box);
    plot = made;
    return () => {
      observer.disconnect();
      made.end();
      plot = undefined;
    };
  });
  $effect(() => {
    void theme.name;
    void clock.utc;
    plot?.show(picture);
  });
</script>

<figure class="chart" style:height="{height}px" bind:clientWidth={width} ondblclick={() => history.back()}>
  <div class="plot" bind:this={box} role="img" aria-label={sentence}></div>
  {#if left > 100 && said}
    <dl>
      <dt class="name">{name}</dt><dd class="dim">{unit}</dd>
      {#if counter}
        <dt>increase</dt><dd>{grown}</dd>
      {:else}
        <dt>highest</dt><dd>{number(said.greatest, places)}</dd>
        <dt>mean</dt><dd>{number(said.mean, places)}</dd>
        <dt>lowest</dt><dd>{number(said.least, places)}</dd>
      {/if}
    </dl>
  {/if}
  {#if at !== null && width}
    <output class="says" class:end={(at - from) / (until - from) > 0.6}>
      {time(at, 'full')} &nbsp;{pointed ? `${number(pointed.mean, places)} ${unit}` : 'no data'}
    </output>
  {/if}
</figure>
{#if tables.shown}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
  <div class="scroll figures" tabindex="0">
    <table>
      <caption class="hide">{name}</caption>
      <thead><tr><th>Time</th><th class="num">Lowest</th><th class="num">Mean</th><th class="num">Highest</th><th class="num">Readings</th></tr></thead>
      <tbody>
        {#each buckets.filter(({ start }) => start >= from).slice(-100).reverse() as bucket (bucket.start)}
          <tr>
            <td>{time(bucket.start, 'exact')}</td>
            {#each [bucket.least, bucket.mean, bucket.greatest] as value, i (i)}<td class="num">{number(value, places)}</td>{/each}
            <td class="num dim">{bucket.count}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </div>
{/if}

<style>
  .chart { position: relative; margin: 0; }
  .plot { position: absolute; inset: 0; }
  .plot :global(.u-cursor-x) { border-right: 1px solid var(--ink3); }
  .plot :global(.u-select) { background: var(--wash); opacity: 0.6; }
  dl { position: absolute; top: 4px; left: 0; width: 102px; column-gap: 6px; display: grid; grid-template-columns: 1fr auto; font-size: 11px; line-height: 18px; color: var(--ink3); pointer-events: none; }
  dd { margin: 0; text-align: right; color: var(--ink); }
  .name { color: var(--ink); overflow: hidden; text-overflow: ellipsis; white-space: nowrap; }
  dd.dim { color: var(--ink3); }
  .says { position: absolute; top: 2px; right: 54px; padding: 1px 6px; border-radius: 4px; background: var(--ink); color: var(--panel); font-size: 11px; line-height: 16px; pointer-events: none; white-space: nowrap; }
  .says.end { right: auto; left: 124px; }
  .figures { max-height: 240px; overflow-y: auto; margin-top: 8px; }
</style>
