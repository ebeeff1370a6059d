<!-- A chart over the range of the page. Drag to zoom, double click to go back; T shows the figures as a table. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import type { Cell } from '../lib/csv';
  import { figures, Plot, type Lane, type Limit, type Line, type Mark } from '../lib/plot';
  import { named, type Meaning } from '../lib/readings';
  import type { Axis } from '../lib/scale';
  import { lacking, type Bucket, type Increase, type Lack } from '../lib/series.svelte';
  import { tables } from '../lib/keys.svelte';
  import { loading } from '../lib/loaded.svelte';
  import { STROKES } from '../lib/strokes';
  import { digits, number } from '../lib/text';
  import { theme } from '../lib/theme.svelte';
  import { clock, edge, MINUTE, range, time, type Times } from '../lib/time.svelte';
  import Csv from './Csv.svelte';
  import None from './None.svelte';

  interface Props extends Partial<Meaning> {
    label: string;
    buckets: Bucket[];
    lacks?: Lack[];
    every: number;
    /** Retention has removed the messages before this time. */
    keptFrom?: number;
    /** Of a counter. It takes the place of the other figures. */
    increase?: Increase;
    /** Up to three further lines with the same unit. With this list, even if it is empty, a key names the lines. */
    others?: Line[];
    /** The lines of the CSV file, if they are not those of the chart. Empty: there is no file. */
    exported?: Line[];
    /** What the count of a bucket counts. */
    counts?: string;
    lanes?: Lane[];
    /** Where rules raise alarms. */
    limits?: Limit[];
    away?: Mark[];
    zero?: boolean;
    axis?: Axis;
    /** Shows the greatest, mean and least value beside the chart. */
    summary?: boolean;
    /** Other times than those of the page. */
    times?: Times;
    width?: number;
    /** Is set to the space at the left of the time axis. */
    inset?: number;
    height: number;
  }
  let {
    label: name,
    unit = '',
    decimals,
    isExact,
    states,
    increase,
    pace,
    buckets,
    lacks = [],
    every,
    keptFrom,
    others,
    exported,
    counts = 'Readings',
    lanes = [],
    limits = [],
    away = [],
    zero = false,
    axis = {},
    summary = false,
    times = range,
    width = $bindable(0),
    inset = $bindable(0),
    height,
  }: Props = $props();

  let box = $state<HTMLElement>();
  let at = $state<number | null>(null);
  let keyHeight = $state(0);
  let noteHeight = $state(0);
  let plot: Plot | undefined;

  // The picture changes when it moves by a pixel, and not on a timer. A new reading does not wait for the next tick of the clock.
  const lines = $derived<Line[]>([
    { label: name, unit, decimals, isExact, states, buckets, lacks, every },
    ...(others ?? []),
  ]);
  const until = $derived(
    Math.max(edge(times, width), ...lines.map((line) => (times.isLive ? (line.buckets.at(-1)?.start ?? 0) : 0))),
  );
  const from = $derived(until - times.span);
  const left = $derived(summary && width > 560 ? 116 : lanes.length ? 68 : 0);
  $effect(() => void (inset = left));
  const placesOf = (line: Line) =>
    line.decimals ??
    digits(
      line.buckets.slice(-200).map(({ last }) => last),
      line.isExact,
    );
  const places = $derived(placesOf({ label: name, decimals, isExact, buckets, every }));
  const said = $derived(figures(buckets, from, until));
  const grown = $derived(increase && number(increase.value, places));
  const shownLacks = (line: Line) =>
    (line.lacks ?? []).filter(({ start }) => start > from - line.every && start < until);
  const note = $derived(lacking(lines.flatMap(shownLacks).sort((a, b) => a.start - b.start)));
  const picture = $derived({
    buckets,
    every,
    pace,
    others: others ?? [],
    keptFrom,
    incomplete: lines.flatMap((line) =>
      shownLacks(line).map(({ start }) => ({ from: start, until: start + line.every })),
    ),
    from,
    until,
    places,
    lanes,
    limits,
    away,
    zero,
    axis,
    left,
    isLoading: loading.isOn,
  });
  const pointedIn = (line: Pick<Line, 'buckets' | 'every'>) =>
    at === null
      ? undefined
      : line.buckets.findLast(({ start }) => start <= (at ?? 0) && start > (at ?? 0) - 4 * line.every);
  const pointed = $derived(pointedIn({ buckets, every }));
  const extent = $derived(
    said &&
      (increase
        ? `increased by ${increase.isIncomplete ? 'about ' : ''}${grown}`
        : `between ${number(said.least, places)} and ${number(said.greatest, places)}`),
  );
  const cut = $derived(
    keptFrom !== undefined && keptFrom > from ? `. Retention has removed the messages before ${time(keptFrom)}` : '',
  );
  const sentence = $derived(
    `${name}: ${extent ? `${number(buckets.at(-1)?.last ?? 0, places)} ${unit}, ${extent}` : loading.isOn ? 'loading' : 'no readings'}${cut}`,
  );

  /** One row for each time at which a line has a bucket. */
  function rows(): Cell[][] {
    const all = exported ?? lines,
      found = all.map(
        (line) =>
          new Map(
            line.buckets.filter(({ start }) => start > from - line.every).map((bucket) => [bucket.start, bucket]),
          ),
      );
    const heads = all.flatMap((line) => [
      ...['mean', 'lowest', 'highest'].map((figure) => `${line.label} ${figure}${line.unit ? ` (${line.unit})` : ''}`),
      `${line.label} ${counts.toLowerCase()}`,
    ]);
    const cells = (bucket?: Bucket) => [bucket?.mean, bucket?.least, bucket?.greatest, bucket?.count];
    const marked = all.filter((line) => shownLacks(line).length),
      reasons = marked.map((line) => new Map(shownLacks(line).map(({ start, reason }) => [start, reason])));
    const starts = [...new Set([...found, ...reasons].flatMap((each) => [...each.keys()]))].sort((a, b) => a - b);
    return [
      ['Time', ...heads, ...marked.map((line) => `${line.label} incomplete`)],
      ...starts.map((start) => [
        new Date(start),
        ...found.flatMap((each) => cells(each.get(start))),
        ...reasons.map((each) => each.get(start)),
      ]),
    ];
  }

  $effect(() => {
    if (!box) return;
    const made = new Plot(
      box,
      untrack(() => picture),
      (begin, end) => range.show(begin, end, true),
      (value) => (at = value),
    );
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

{#if others}
  <ul class="key" bind:clientHeight={keyHeight}>
    {#each lines as line, i (i)}
      {@const last = line.buckets.at(-1)}
      {@const value = at === null ? last?.last : pointedIn(line)?.mean}
      <li>
        <svg width="34" height="10" viewBox="-17 -5 34 10" aria-hidden="true" style:color="var(--{STROKES[i]?.token})"
          ><path
            d="M-17 0H17"
            stroke="currentColor"
            stroke-width="1.75"
            stroke-dasharray={STROKES[i]?.dash.join(' ')}
          />{#if others.length}<path d={STROKES[i]?.marker} fill="currentColor" />{/if}</svg
        >
        <span class="cut">{line.label}</span>
        {#if value === undefined}<span class="dim"><None>no data</None></span>{:else}<b
            >{named(String(value), line) ?? number(value, placesOf(line))}</b
          ><span class="dim"
            >{line.unit}{at === null && last && last.start + line.every + MINUTE < times.end
              ? ` at ${time(last.start)}`
              : ''}</span
          >{/if}
      </li>
    {/each}
  </ul>
{/if}
<figure
  class="chart"
  style:height="{Math.max(64, height - keyHeight - (note ? noteHeight : 0))}px"
  bind:clientWidth={width}
  ondblclick={() => history.back()}
>
  <div class="plot" bind:this={box} role="img" aria-label={sentence}></div>
  {#if left > 100 && said}
    <dl>
      <dt class="name">{name}</dt>
      <dd class="dim">{unit}</dd>
      {#if increase}
        <dt>increase</dt>
        <dd>{grown}</dd>
        {#if increase.isIncomplete}<dt>incomplete</dt>
          <dd></dd>{/if}
      {:else}
        <dt>highest</dt>
        <dd>{number(said.greatest, places)}</dd>
        <dt>mean</dt>
        <dd>{number(said.mean, places)}</dd>
        <dt>lowest</dt>
        <dd>{number(said.least, places)}</dd>
      {/if}
    </dl>
  {/if}
  {#if at !== null && width}
    <output class="says" class:end={(at - from) / (until - from) > 0.6}>
      {time(at, 'full')}{#if !others}{' '}&nbsp;{#if pointed}{named(String(pointed.mean), { states }) ??
            number(pointed.mean, places)}
          {unit}{:else}<None>no data</None>{/if}{/if}
    </output>
  {/if}
  {#if (exported ?? lines).some((line) => line.buckets.length)}<Csv {name} {rows} />{/if}
</figure>
{#if note}<p class="lacks cut" title={note} bind:clientHeight={noteHeight}>{note}</p>{/if}
{#if tables.shown}
  {#each lines as line, place (place)}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll figures" tabindex="0">
      <table>
        <caption class:hide={!others}>{line.label}</caption>
        <thead
          ><tr
            ><th>Time</th><th class="num">Lowest</th><th class="num">Mean</th><th class="num">Highest</th><th
              class="num">{counts}</th
            ></tr
          ></thead
        >
        <tbody>
          {#each line.buckets
            .filter(({ start }) => start >= from)
            .slice(-100)
            .reverse() as bucket (bucket.start)}
            <tr>
              <td>{time(bucket.start, 'exact')}</td>
              {#each [bucket.least, bucket.mean, bucket.greatest] as value, i (i)}<td class="num"
                  >{number(value, placesOf(line))}</td
                >{/each}
              <td class="num dim">{bucket.count}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </div>
  {/each}
{/if}

<style>
  .chart {
    position: relative;
    margin: 0;
  }
  .lacks {
    margin: 0;
    font-size: 12px;
    color: var(--t2);
  }
  .plot {
    position: absolute;
    inset: 0;
  }
  .plot :global(.u-cursor-x) {
    border-right: 1px solid var(--ink3);
  }
  .plot :global(.u-select) {
    background: var(--wash);
    opacity: 0.6;
  }
  dl {
    position: absolute;
    top: 4px;
    left: 0;
    width: 102px;
    column-gap: 6px;
    display: grid;
    grid-template-columns: 1fr auto;
    font-size: 11px;
    line-height: 18px;
    color: var(--ink3);
    pointer-events: none;
  }
  dd {
    margin: 0;
    text-align: right;
    color: var(--ink);
  }
  .name {
    color: var(--ink);
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  dd.dim {
    color: var(--ink3);
  }
  .says {
    position: absolute;
    top: 2px;
    right: 54px;
    padding: 1px 6px;
    border-radius: 4px;
    background: var(--ink);
    color: var(--panel);
    font-size: 11px;
    line-height: 16px;
    pointer-events: none;
    white-space: nowrap;
  }
  .says.end {
    right: auto;
    left: 124px;
  }
  .chart > :global(.csv) {
    position: absolute;
    right: 16px;
    bottom: -3px;
  }
  .key {
    display: flex;
    flex-wrap: wrap;
    gap: 0 16px;
    font-size: 12px;
  }
  .key li {
    display: flex;
    align-items: center;
    gap: 5px;
    max-width: 100%;
    color: var(--ink2);
    white-space: nowrap;
  }
  .key svg {
    flex: none;
  }
  .key b {
    font-weight: 600;
    color: var(--ink);
  }
  .figures {
    max-height: 240px;
    overflow-y: auto;
    margin-top: 8px;
  }
</style>
