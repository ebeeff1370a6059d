<!-- The increase of counters by hour, day or month, as bars that stack their groups. The hub computes the sums. -->
<script lang="ts">
  import type { ConsumptionWidget, WidgetProps } from '../../lib/dashboards';
  import { hub } from '../../lib/hub.svelte';
  import { tables } from '../../lib/keys.svelte';
  import { Devices } from '../../lib/devices.svelte';
  import { nameOf } from '../../lib/fleet';
  import { Newest } from '../../lib/newest.svelte';
  import { counted, number } from '../../lib/text';
  import { clock, DAY, HOUR, MINUTE, ms, range, stamp, time } from '../../lib/time.svelte';
  import Csv from '../../parts/Csv.svelte';
  import None from '../../parts/None.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Heading from '../Heading.svelte';
  import { polled } from '../rota.svelte';
  import { sampleOf } from '../sample';

  /** `tree`: only the devices below this asset count, and the groups are assets with these labels. */
  type Props = WidgetProps<ConsumptionWidget> & { tree?: { asset: string; labels: Map<string, string> } };
  let { widget, where, height, tree }: Props = $props();
  /** The shortest and the longest period for each length of a bar. Between them, the widget follows the range of the page. */
  const PERIODS = { hour: [23 * HOUR, 7 * DAY], day: [6 * DAY, 365 * DAY], month: [335 * DAY, 1_826 * DAY] } as const;
  /** The colours of alarms are not among them. With more groups, the last one stands for the smallest together. */
  const FILLS = ['accent', 'heard', 'ink', 's4', 'quiet'];
  const MONTH = new Intl.DateTimeFormat('en', { month: 'short', year: 'numeric', timeZone: 'UTC' });

  const span = $derived(range.span);
  const summary = polled(
    (signal) => {
      const per = widget.per ?? (span <= 3 * DAY ? 'hour' : span <= 92 * DAY ? 'day' : 'month'),
        length = Math.min(Math.max(span, PERIODS[per][0]), PERIODS[per][1]),
        asked = {
          devices: where,
          name: widget.reading,
          per,
          by: widget.by,
          asset: tree?.asset,
          zone: clock.utc ? 'UTC' : clock.zone,
        },
        { at, midnight } = range;
      return async () => {
        const until = at || clock.read(),
          request = {
            ...asked,
            from: stamp(midnight && span <= length ? midnight : until - length),
            until: stamp(until),
          };
        return { per, ...(await hub.readings.summarizeConsumption(request, { signal })) };
      };
    },
    () => MINUTE,
  );
  const sample = sampleOf(() => where),
    newest = new Newest(() => (sample.value ? { device: sample.value } : undefined));
  const { label, unit, decimals } = $derived(newest.meaning(widget.reading));

  const sum = (values: (number | undefined)[]) => values.reduce<number>((all, value) => all + (value ?? 0), 0);
  const known = (values: (number | undefined)[]) =>
    values.some((value) => value !== undefined) ? sum(values) : undefined;
  const per = $derived(summary.value?.per ?? widget.per);
  const meters = new Devices(
    () => (widget.by === 'deviceId' ? (summary.value?.groups.map(({ name }) => name) ?? []) : []),
    () => '',
  );
  const groups = $derived(
    (summary.value?.groups ?? []).map(({ name, bars }) => ({
      name:
        (tree?.labels.get(name) ?? nameOf(meters.tags(name))) ||
        name ||
        (tree ? 'Shared' : widget.by ? 'Without the tag' : label),
      bars,
      total: sum(bars.map(({ increase }) => increase)),
    })),
  );
  const layers = $derived.by(() => {
    if (groups.length <= FILLS.length)
      return groups.map(({ name, total }, i) => ({ name, total, of: groups.slice(i, i + 1) }));
    const sorted = [...groups].sort((a, b) => b.total - a.total),
      rest = sorted.splice(FILLS.length - 1);
    return [
      ...sorted.map((group) => ({ name: group.name, total: group.total, of: [group] })),
      { name: `${rest.length} others`, total: sum(rest.map(({ total }) => total)), of: rest },
    ];
  });
  const columns = $derived(
    (groups.length ? (summary.value?.edges.slice(0, -1) ?? []) : []).map((edge, i) => {
      const parts = layers.map(({ of }) => known(of.map(({ bars }) => bars[i]?.increase)));
      return {
        start: ms(edge) ?? 0,
        parts,
        total: known(parts),
        above: sum(parts.map((part = 0) => Math.max(part, 0))),
        below: sum(parts.map((part = 0) => Math.max(-part, 0))),
        incomplete: sum(groups.map(({ bars }) => bars[i]?.incompleteDevices)),
        resets: sum(groups.map(({ bars }) => bars[i]?.resets)),
      };
    }),
  );
  /** A round number at or above the longest bar. */
  function reach(lengths: number[]): number {
    const longest = Math.max(0, ...lengths),
      power = 10 ** Math.floor(Math.log10(longest));
    return power * ([1, 2, 3, 4, 6, 8].find((digit) => digit * power >= longest) ?? 10);
  }
  /** How far the plot reaches below and above zero. A net meter can have negative bars. */
  const depth = $derived(reach(columns.map(({ below }) => below))),
    top = $derived(reach(columns.map(({ above }) => above)) || Number(!depth));
  const percent = (length: number) => `${(length / (top + depth)) * 100}%`;
  const places = $derived(decimals ?? (top + depth > 100 ? 0 : top + depth > 10 ? 1 : 2));
  const total = $derived(sum(groups.map((group) => group.total))),
    resets = $derived(sum(columns.map((column) => column.resets))),
    silent = $derived(summary.value?.silentDevices ?? 0);

  let width = $state(0),
    pointed = $state<number>();
  const column = $derived(pointed === undefined ? undefined : columns[pointed]);
  const labelEvery = $derived(Math.ceil((columns.length * 72) / Math.max(72, width)));
  const shown = (value: number | undefined) => (value === undefined ? 'no data' : number(value, places));
  const named = (at: number, hour: 'hm' | 'full' = 'full') =>
    per === 'month' ? MONTH.format(at + clock.offset(at)) : time(at, per === 'hour' ? hour : 'day');
  const rows = () => [
    ['Time', ...groups.map(({ name }) => (unit ? `${name} (${unit})` : name)), 'Incomplete devices', 'Resets'],
    ...columns.map((each, i) => [
      new Date(each.start),
      ...groups.map(({ bars }) => bars[i]?.increase),
      each.incomplete,
      each.resets,
    ]),
  ];
</script>

<section>
  <Heading text={widget.label || `${label}${per ? ` by ${per}` : ''}`} href="/devices?q={encodeURIComponent(where)}"
    >{#if columns.length}<Csv name={label} {rows} />{/if}<span class="dim">{unit}</span></Heading
  >
  <Problem error={summary.error} />
  <div class="body" style:height="{height}px">
    {#if columns.length}
      <ul class="key">
        <li><b>{shown(total)}</b> in all</li>
        {#if widget.by}{#each layers as layer, i (i)}
            <li>
              <i style:background="var(--{FILLS[i]})"></i><span class="cut">{layer.name}</span>
              <b>{shown(layer.total)}</b>
            </li>
          {/each}{/if}
        {#if columns.some(({ incomplete }) => incomplete)}<li><i class="hatched"></i>incomplete</li>{/if}
        {#if resets}<li>{counted(resets, 'reset')}</li>{/if}
        {#if silent}<li>{counted(silent, 'device')} without readings</li>{/if}
      </ul>
      <div
        class="plot"
        role="img"
        aria-label="{label} by {per}: {shown(total)} {unit} in all"
        bind:clientWidth={width}
        onpointermove={({ clientX, currentTarget }) =>
          (pointed = Math.floor(((clientX - currentTarget.getBoundingClientRect().left) / width) * columns.length))}
        onpointerleave={() => (pointed = undefined)}
      >
        {#each new Set([0, depth ? -depth : top / 2, top]) as value (value)}
          <div class="rule" style:bottom={percent(depth + value)}><span>{shown(value)}</span></div>
        {/each}
        {#each columns as each, i (each.start)}
          <div class="column" class:pointed={i === pointed}>
            <div
              class="stack"
              class:incomplete={each.incomplete}
              style:bottom={percent(depth - each.below)}
              style:height={percent(each.above + each.below)}
            >
              {#each each.parts as part, layer (layer)}
                {#if part}<div
                    style:order={Math.sign(part)}
                    style:height="{(Math.abs(part) / (each.above + each.below)) * 100}%"
                    style:background="var(--{FILLS[layer]})"
                  ></div>{/if}
              {/each}
            </div>
            {#if i % labelEvery === 0}<span>{named(each.start, 'hm')}</span>{/if}
          </div>
        {/each}
        {#if column}
          <output class:left={(pointed ?? 0) >= columns.length / 2}>
            <b>{named(column.start)}: {shown(column.total)} {column.total === undefined ? '' : unit}</b>
            {#if widget.by}{#each layers as layer, i (i)}<span class="cut">{layer.name}: {shown(column.parts[i])}</span
                >{/each}{/if}
            {#if column.incomplete}<span>Incomplete for {counted(column.incomplete, 'device')}</span>{/if}
            {#if column.resets}<span>{counted(column.resets, 'reset')} of a counter</span>{/if}
          </output>
        {/if}
      </div>
    {:else if !summary.error}
      <p class="dim" role="status">
        {#if !summary.value}Adding up…{:else}<None
            >{silent
              ? 'No device has sent this reading in this range.'
              : tree
                ? 'No device here has this counter. Add the meters as an input.'
                : 'No device matches.'}</None
          >{/if}
      </p>
    {/if}
  </div>
  {#if tables.shown && columns.length}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll figures" tabindex="0">
      <table>
        <thead
          ><tr
            ><th>Time</th>{#each layers as layer, i (i)}<th class="num">{layer.name}</th>{/each}<th class="num"
              >Incomplete devices</th
            ></tr
          ></thead
        >
        <tbody>
          {#each columns as each (each.start)}
            <tr
              ><td>{named(each.start)}</td>{#each each.parts as part, i (i)}<td class="num">{shown(part)}</td>{/each}<td
                class="num dim">{each.incomplete}</td
              ></tr
            >
          {/each}
        </tbody>
      </table>
    </div>
  {/if}
</section>

<style>
  .body {
    display: flex;
    flex-direction: column;
    font-size: 12px;
  }
  p {
    margin: auto;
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
    white-space: nowrap;
  }
  .key b {
    font-weight: 600;
    color: var(--ink);
  }
  i {
    flex: none;
    width: 10px;
    height: 10px;
    border-radius: 2px;
  }
  .hatched {
    background: repeating-linear-gradient(135deg, var(--ink3) 0 2px, transparent 2px 4px);
  }
  .plot {
    position: relative;
    flex: 1;
    display: flex;
    min-height: 32px;
    margin: 14px 54px 20px 0;
    font-size: 11px;
    color: var(--ink3);
  }
  .rule {
    position: absolute;
    left: 0;
    right: 0;
    border-top: 1px solid var(--line);
  }
  .rule span {
    position: absolute;
    left: calc(100% + 6px);
    translate: 0 -50%;
    white-space: nowrap;
  }
  .column {
    position: relative;
    flex: 1;
    min-width: 0;
  }
  .column.pointed {
    background: var(--wash);
  }
  .column > span {
    position: absolute;
    top: calc(100% + 3px);
    left: 12%;
    white-space: nowrap;
  }
  .stack {
    position: absolute;
    left: 12%;
    width: 76%;
    display: flex;
    flex-direction: column-reverse;
  }
  .stack > div + div {
    box-shadow: inset 0 -1px var(--panel);
  }
  .incomplete::after {
    content: '';
    position: absolute;
    inset: 0;
    background: repeating-linear-gradient(135deg, transparent 0 3px, var(--panel) 3px 5px);
  }
  output {
    position: absolute;
    z-index: 1;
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
  .figures {
    max-height: 240px;
    overflow-y: auto;
    margin-top: 8px;
  }
</style>
