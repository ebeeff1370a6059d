<!-- One reading of many devices: their mean as a line, and their range as a band. The hub computes both. -->
<script lang="ts">
  import type { FleetWidget, WidgetProps } from '../../lib/dashboards';
  import { hub } from '../../lib/hub.svelte';
  import { Newest } from '../../lib/newest.svelte';
  import { lacksOf } from '../../lib/series.svelte';
  import { counted, digits, number } from '../../lib/text';
  import { clock, HOUR, MINUTE, ms, range, SECOND, stamp, step, time } from '../../lib/time.svelte';
  import Chart from '../../parts/Chart.svelte';
  import None from '../../parts/None.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Heading from '../Heading.svelte';
  import { polled } from '../rota.svelte';
  import { sampleOf } from '../sample';

  let { widget, where, height }: WidgetProps<FleetWidget> = $props();
  const POINTS = 240;
  const span = $derived(range.span);
  const summary = polled(
    (signal) => {
      const condition = where,
        name = widget.reading,
        length = span,
        { at } = range;
      const ask = async (every: number) => {
        const until = at || clock.read();
        return {
          every,
          ...(await hub.readings.summarizeFleetReadings(
            {
              devices: condition,
              name,
              from: stamp(until - length),
              until: stamp(until),
              every: { seconds: BigInt(every / SECOND) },
            },
            { signal },
          )),
        };
      };
      // Hourly rollups outlive the messages.
      return () =>
        ask(step(length, POINTS)).then((found) =>
          !found.buckets.length && found.messagesKeptFrom && found.every < HOUR && length > HOUR ? ask(HOUR) : found,
        );
    },
    () => Math.min(MINUTE, step(span, POINTS)),
  );
  const sample = sampleOf(() => where),
    newest = new Newest(() => (sample.value ? { device: sample.value } : undefined));

  const buckets = $derived(
    summary.value?.buckets.map(({ start, devices: count, mean, least, greatest }) => ({
      start: ms(start) ?? 0,
      count,
      mean,
      least,
      greatest,
      last: mean,
    })) ?? [],
  );
  const { label, unit, decimals: usual } = $derived(newest.meaning(widget.reading));
  const decimals = $derived(usual ?? digits(buckets.map(({ least }) => least)));
  const last = $derived(buckets.at(-1)),
    devices = $derived(summary.value?.devices ?? 0);
  /** The next poll may be a minute away, so a bucket is old only after two. */
  const isOld = $derived(last !== undefined && last.start + (summary.value?.every ?? 0) + 2 * MINUTE < range.end);
</script>

<section>
  <Heading text={widget.label || `${label}, mean and range`} href="/devices?q={encodeURIComponent(where)}"
    ><span class="dim">{unit}</span></Heading
  >
  <p class="mid cut">
    {#if summary.value?.truncated}<b>Incomplete:</b> only 500 of the matching devices. Narrow the condition.
    {:else if last}<b>{number(last.least, decimals)}</b> to <b>{number(last.greatest, decimals)}</b> across {last.count <
      devices
        ? `${last.count} of `
        : ''}{counted(devices, 'device')}{isOld ? ` at ${time(last.start)}` : ''}. The line is their mean.
    {:else if summary.value}<None
        >{sample.value === '' ? 'No device matches.' : 'No device has sent this reading in this range.'}</None
      >{/if}
  </p>
  <Problem error={summary.error} />
  <Chart
    {label}
    {unit}
    {decimals}
    {buckets}
    every={summary.value?.every ?? SECOND}
    keptFrom={ms(summary.value?.messagesKeptFrom)}
    lacks={lacksOf(summary.value?.incomplete ?? [])}
    counts="Devices"
    height={height - 20}
  />
</section>

<style>
  p {
    height: 20px;
    font-size: 12px;
  }
  b {
    font-weight: 600;
    color: var(--ink);
  }
</style>
