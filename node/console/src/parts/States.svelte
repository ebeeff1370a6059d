<!-- A text or a boolean over the range of the page, as a bar. States differ in colour and pattern, and long ones have their name. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { tables } from '../lib/keys.svelte';
  import { loaded, loading } from '../lib/loaded.svelte';
  import { named } from '../lib/readings';
  import { course, lacking, type Series, type Source } from '../lib/series.svelte';
  import { spells, stateName, type Spell } from '../lib/states';
  import { list, short } from '../lib/text';
  import { DAY, edge, length, MINUTE, range, ticks, time } from '../lib/time.svelte';
  import Csv from './Csv.svelte';

  interface Props {
    label: string;
    /** What the type calls the states. */
    called?: Record<string, string>;
    source: Source;
    series: Series;
    /** The space at the left, in px, so that the bar has the time axis of a chart above it. */
    inset?: number;
  }
  let { label, called, source, series, inset = 0 }: Props = $props();
  const FILLS = 8,
    ROWS = 100;
  /** How far the state at the start of the range is looked for. */
  const EARLIER = 7 * DAY;
  let width = $state(0);

  const { every, states, keptFrom } = $derived(series);
  const until = $derived(Math.max(edge(range, width), range.isLive ? (states.at(-1)?.start ?? 0) + 1 : 0));
  const from = $derived(until - range.span);
  const asked = $derived(JSON.stringify([source, range.at, range.span, series.isLoaded && every]));
  const before = loaded((signal) => {
    const of = asked;
    return untrack(() => {
      if (!series.isLoaded) return undefined;
      const start = Math.floor(range.start / every) * every;
      return course(source, Math.max(0, start - EARLIER), start, DAY, signal).then(({ states }) => ({
        of,
        state: states.at(-1)?.last,
      }));
    });
  });
  /** Retention may have removed readings between that state and the buckets. */
  const isCut = $derived(every < 60 * MINUTE && (keptFrom ?? 0) > from);
  const all = $derived(
    spells(states, every, from, until, before.value?.of === asked && !isCut ? before.value.state : undefined),
  );
  const names = $derived([...new Set(all.flatMap(({ state }) => state ?? []))].sort());
  const isCoarse = $derived(states.some(({ count, last }) => count > 2 && last.startsWith('"')));
  const last = $derived(states.findLast(({ start }) => start <= until)?.last ?? all.at(-1)?.state);

  const nameOf = (state: string) => named(state, { states: called }) ?? stateName(state);
  const fill = (state?: string) =>
    state === undefined
      ? 'mixed'
      : state === 'false'
        ? 'no'
        : state === 'true'
          ? 'f0'
          : `f${names.indexOf(state) % FILLS}`;
  const say = ({ state, isAssumed }: Spell) =>
    state === undefined ? 'several states' : `${nameOf(state)}${isAssumed ? ' (no reading since)' : ''}`;
  const share = (duration: number) => (100 * duration) / (until - from);
</script>

<div class="states">
  <div class="row head">
    <span
      >{short(label, 80)}
      {#if last !== undefined}<b>{short(nameOf(last), 40)}</b>{/if}</span
    >
    {#each names.slice(0, FILLS) as name (name)}<span class="dim"
        ><i class={fill(name)}></i> {short(nameOf(name), 24)}</span
      >{/each}
    {#if all.some(({ state }) => state === undefined)}<span class="dim"
        ><i class="mixed"></i> several within {length(every)}</span
      >{/if}
    {#if isCoarse}<span class="dim">States shorter than {length(every)} can be missing</span>{/if}
    {#if isCut}<span class="dim">Retention has removed the readings before {time(keptFrom ?? 0)}</span>{/if}
    {#if series.lacks.length}<span class="dim">{lacking(series.lacks)}</span>{/if}
    <span class="grow"></span>
    {#if all.length}<Csv
        name={label}
        rows={() => [['From', 'Until', label], ...all.map((it) => [new Date(it.from), new Date(it.until), say(it)])]}
      />{/if}
  </div>
  <div
    class="bar"
    style:margin-left="{inset}px"
    bind:clientWidth={width}
    role="img"
    aria-label="{label}: {names.length
      ? `states ${list(names.map(nameOf), FILLS)}`
      : all.length
        ? 'several states'
        : series.isLoaded && !loading.isOn
          ? 'no readings'
          : 'loading'}"
  >
    {#each all as spell, i (i)}
      {@const part = share(spell.until - spell.from)}
      <i
        class={fill(spell.state)}
        class:assumed={spell.isAssumed}
        style:left="{share(spell.from - from)}%"
        style:width="{part}%"
        title="{say(spell)}, {time(spell.from)} to {time(spell.until)}"
        >{#if spell.state !== undefined && part * width > 4_000}<span class="cut">{nameOf(spell.state)}</span>{/if}</i
      >
    {/each}
    {#each ticks(from, until, width / 66) as [at, text] (at)}
      {@const place = share(at - from)}
      {#if place > 3 && place < 97}<small style:left="{place}%">{text}</small>{/if}
    {/each}
  </div>
  {#if tables.shown}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll" tabindex="0">
      <table>
        <thead><tr><th>From</th><th>Until</th><th>{short(label, 80)}</th></tr></thead>
        <tbody>
          {#each all.slice(-ROWS).reverse() as spell (spell.from)}<tr
              ><td>{time(spell.from, 'exact')}</td><td>{time(spell.until, 'exact')}</td><td>{say(spell)}</td></tr
            >{/each}
        </tbody>
      </table>
    </div>
  {/if}
</div>

<style>
  .head {
    flex-wrap: wrap;
    gap: 0 12px;
    min-height: 24px;
    font-size: 12px;
    overflow-wrap: anywhere;
  }
  .bar {
    position: relative;
    height: 22px;
    margin: 0 54px 20px 0;
    background: var(--sunk);
  }
  i {
    --stripes: none;
    background: var(--stripes), linear-gradient(var(--fill), var(--fill));
    font-style: normal;
    print-color-adjust: exact;
    forced-color-adjust: none;
  }
  .head i {
    display: inline-block;
    width: 16px;
    height: 10px;
  }
  .bar i {
    position: absolute;
    inset-block: 0;
    display: flex;
    align-items: center;
    min-width: 2px;
  }
  .bar .assumed {
    inset-block: 7px;
  }
  .bar span {
    margin: 0 3px;
    padding: 0 4px;
    border-radius: 3px;
    background: var(--panel);
    font-size: 11px;
    line-height: 15px;
  }
  .f0,
  .f4 {
    --fill: var(--accent);
  }
  .f1,
  .f5 {
    --fill: var(--ink);
  }
  .f2,
  .f6 {
    --fill: var(--fourth);
  }
  .f3,
  .f7 {
    --fill: var(--third);
  }
  .f1,
  .f6 {
    --stripes: repeating-linear-gradient(45deg, #0000 0 4px, var(--panel) 4px 6px);
  }
  .f2,
  .f7 {
    --stripes: repeating-linear-gradient(0deg, #0000 0 4px, var(--panel) 4px 5px);
  }
  .f3,
  .f4 {
    --stripes: repeating-linear-gradient(-45deg, #0000 0 4px, var(--panel) 4px 6px);
  }
  .no {
    --fill: var(--quiet);
    box-shadow: inset 0 -2px var(--edge);
  }
  .mixed {
    --fill: var(--edge);
    --stripes: repeating-linear-gradient(90deg, #0000 0 2px, var(--panel) 2px 4px);
  }
  small {
    position: absolute;
    top: 100%;
    translate: -50%;
    font-size: 11px;
    color: var(--ink3);
    white-space: nowrap;
  }
  .scroll {
    max-height: 240px;
    overflow-y: auto;
  }
</style>
