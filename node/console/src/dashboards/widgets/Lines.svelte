<!-- Several readings over one time axis. Those with the same unit share a plot, so no plot has a second vertical axis. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { Limits } from '../../lib/limits.svelte';
  import { Newest } from '../../lib/newest.svelte';
  import type { Axis } from '../../lib/scale';
  import { hasStates, Series, type Source } from '../../lib/series.svelte';
  import { STROKES } from '../../lib/strokes';
  import { list, short } from '../../lib/text';
  import Chart from '../../parts/Chart.svelte';
  import Problem from '../../parts/Problem.svelte';
  import States from '../../parts/States.svelte';
  import { earlier } from '../earlier.svelte';
  import Heading from '../Heading.svelte';

  interface Props {
    sources: Source[];
    heading?: string;
    height: number;
    /** Of the first plot. */
    axis?: Axis;
    /** A duration. A further line shows the only reading this much earlier. */
    compare?: string;
  }
  let { sources, heading, height, axis, compare }: Props = $props();
  /** In px. A widget with too many units for its height grows. */
  const PLOT_LEAST = 108,
    BAR = 66;
  let width = $state(0);
  const points = () => Math.max(120, Math.round(width / 3));
  const before = untrack(() => (compare && sources[0] ? earlier(sources[0], compare, points) : undefined));
  const all = untrack(() => sources).map((source) => ({
    source,
    series: new Series(() => source, points),
    newest: new Newest(() => source),
    limits: new Limits(() => (source.module ? undefined : source)),
  }));
  for (const { source, series } of all) $effect(() => series.follow(source));

  const differs = (of: (source: Source) => string) => new Set(all.map(({ source }) => of(source))).size > 1;
  const senderOf = ({ device, module }: Source) => (module ? `${device}/${module}` : device);
  const lines = $derived(
    all.map(({ source, series, newest, limits }) => {
      const { buckets, lacks, every, keptFrom } = series,
        meaning = newest.meaning(source.name),
        sender = (!source.module && newest.name) || senderOf(source);
      // A line is named by what sets it apart.
      const label = !differs(senderOf)
        ? meaning.label
        : differs(({ name }) => name)
          ? `${meaning.label}, ${sender}`
          : sender;
      return {
        ...meaning,
        name: meaning.label,
        label: short(label, 80),
        buckets,
        lacks,
        every,
        keptFrom,
        limits: limits.all,
      };
    }),
  );
  const isState = $derived(all.map(({ source, series, newest }) => hasStates(series, newest.json(source.name))));
  const numeric = $derived(lines.filter((_, i) => !isState[i]));
  const plots = $derived.by(() => {
    const found: (typeof lines)[] = [];
    for (const line of numeric) {
      const same = found.find((plot) => plot[0]?.unit === line.unit && plot.length < STROKES.length);
      if (same) same.push(line);
      else found.push([line]);
    }
    return found;
  });
</script>

<section bind:clientWidth={width}>
  <Heading text={heading || list([...new Set(lines.map(({ name }) => name))])} />
  <Problem error={all.find(({ series }) => series.error)?.series.error ?? before?.error} />
  {#each plots as [first, ...others], i (i)}
    {#if first}
      {@const limits = first.limits.filter(({ label }) =>
        others.every((other) => other.limits.some((limit) => limit.label === label)),
      )}
      {@const compared = before ? [{ ...first, lacks: [], ...before.line }] : []}
      <Chart
        {...first}
        others={[...others, ...compared]}
        axis={i ? undefined : axis}
        {limits}
        exported={i === plots.length - 1 ? [...numeric, ...compared] : []}
        height={Math.max(
          Math.min(height, PLOT_LEAST),
          Math.floor((height - BAR * (lines.length - numeric.length)) / plots.length),
        )}
      />
    {/if}
  {/each}
  {#each all as { source, series }, i (i)}{#if isState[i]}<States
        label={lines[i]?.label ?? ''}
        called={lines[i]?.states}
        {source}
        {series}
      />{/if}{/each}
</section>
