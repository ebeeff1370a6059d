<!-- The devices of each version over the range, as small charts of one scale. -->
<script lang="ts">
  import { reason } from '../lib/hub.svelte';
  import { byVersion } from '../lib/images';
  import { tables } from '../lib/keys.svelte';
  import { matching } from '../lib/query';
  import { count, counted, short } from '../lib/text';
  import { clock, edge, range, ticks, time } from '../lib/time.svelte';
  import { percent, type Sample, type Versions } from '../lib/versions.svelte';
  import Csv from '../parts/Csv.svelte';

  let { versions }: { versions: Versions } = $props();
  const SHOWN = 6,
    HEIGHT = 44;
  let width = $state(0),
    pointer = $state<number>();

  const until = $derived(Math.max(edge(range, width), range.at ? 0 : (versions.now.value?.at ?? 0))),
    from = $derived(until - range.span);
  const x = (at: number) => Math.max(0, ((at - from) / (until - from)) * width);
  /** Those in the range, and the last one before it, unless that is much older. */
  const samples = $derived(
    versions.samples.filter(
      ({ at }, i, all) => at <= until && at > from - range.span && (all[i + 1]?.at ?? Infinity) > from,
    ),
  );
  const pointed = $derived(pointer === undefined ? undefined : samples.findLast(({ at }) => x(at) <= (pointer ?? 0)));
  const shown = $derived(pointed ?? samples.at(-1));

  const rows = $derived.by(() => {
    const peaks = new Map<string, number>();
    for (const { counts } of samples)
      for (const [name, devices] of counts) peaks.set(name, Math.max(devices, peaks.get(name) ?? 0));
    const names = [...peaks]
      .sort((a, b) => b[1] - a[1])
      .slice(0, SHOWN)
      .map(([name]) => name)
      .sort((a, b) => byVersion(b, a));
    const named = names.map((name) => ({ name, isVersion: true, of: ({ counts }: Sample) => counts.get(name) ?? 0 }));
    const others = {
      name: counted(peaks.size - SHOWN, 'other'),
      isVersion: false,
      of: (sample: Sample) => named.reduce((left, { of }) => left - of(sample), sample.reporting),
    };
    return peaks.size > SHOWN ? [...named, others] : named;
  });
  const most = $derived(Math.max(1, ...samples.map(({ reporting }) => reporting)));

  /** Each count holds until the next sample. A single device is still visible. */
  function area(of: (sample: Sample) => number): string {
    const y = (devices: number) => HEIGHT - (devices ? Math.max(2, (devices / most) * (HEIGHT - 6)) : 0);
    const steps = samples.map(
      (sample, i) =>
        `${i ? 'H' : 'M'}${Math.min(x(sample.at), width - 2).toFixed(1)}${i ? '' : ` ${HEIGHT}`}V${y(of(sample)).toFixed(1)}`,
    );
    return `${steps.join('')}H${width}V${HEIGHT}Z`;
  }
  const exported = () => [
    ['Time', ...rows.map(({ name }) => name)],
    ...samples.map((sample) => [new Date(sample.at), ...rows.map(({ of }) => of(sample))]),
  ];
  const axis = $derived(
    (void clock.utc, ticks(from, until, width / 80).filter(([at]) => x(at) > 16 && x(at) < width - 16)),
  );
</script>

<section aria-labelledby="versions">
  <div class="row">
    <h2 id="versions" class="grow">Devices by version</h2>
    <span class="dim"
      >{shown && (pointed || range.at) ? `At ${time(shown.at, 'exact')}` : counted(samples.length, 'sample')}</span
    ><Csv name="devices by version" rows={exported} />
  </div>
  {#each rows as { name, isVersion, of } (`${isVersion} ${name}`)}
    <div class="line">
      {#if isVersion}<a
          class="mono cut"
          href="/devices?q={encodeURIComponent(matching('firmware.version', name))}"
          title={name}>{name}</a
        >{:else}<span class="mid cut">{name}</span>{/if}
      <svg
        height={HEIGHT}
        role="img"
        aria-label="{name}: at most {counted(Math.max(...samples.map(of)), 'device')} in this range"
        onpointermove={(event) => (pointer = event.clientX - event.currentTarget.getBoundingClientRect().left)}
        onpointerleave={() => (pointer = undefined)}
      >
        {#each axis as [at] (at)}<rect x={Math.round(x(at))} width="1" height={HEIGHT} />{/each}
        {#if width}<path d={area(of)} />{/if}
        {#if pointer !== undefined}<rect class="pointer" x={pointer} width="1" height={HEIGHT} />{/if}
      </svg>
      {#if shown}<b class="num" class:dim={!of(shown)}>{count(of(shown))}</b><span class="num dim share"
          >{percent(of(shown), shown.reporting)}</span
        >{/if}
    </div>
  {/each}
  <div class="line axis" aria-hidden="true">
    <span></span>
    <div bind:clientWidth={width}>
      {#each axis as [at, label] (at)}<span style:left="{x(at)}px">{label}</span>{/each}
    </div>
  </div>
  {#if versions.history.error}<p class="dim">Earlier counts are unknown. {reason(versions.history.error)}</p>{/if}
  {#if tables.shown}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll figures" tabindex="0">
      <table>
        <thead
          ><tr
            ><th>Time</th>{#each rows as { name }, i (i)}<th class="num">{short(name, 20)}</th>{/each}</tr
          ></thead
        >
        <tbody
          >{#each samples.toReversed() as sample (sample)}<tr
              ><td>{time(sample.at, 'exact')}</td>{#each rows as { of }, i (i)}<td class="num">{count(of(sample))}</td
                >{/each}</tr
            >{/each}</tbody
        >
      </table>
    </div>
  {/if}
</section>

<style>
  section {
    margin-top: 20px;
  }
  .row {
    margin-bottom: 4px;
  }
  .line {
    display: grid;
    grid-template-columns: 104px minmax(0, 1fr) 56px 48px;
    gap: 8px;
    align-items: center;
    border-bottom: 1px solid var(--line);
  }
  a {
    line-height: 24px;
  }
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
  b {
    font-weight: 600;
  }
  b.dim {
    font-weight: 400;
  }
  svg {
    display: block;
    width: 100%;
  }
  rect {
    fill: var(--line);
  }
  .pointer {
    fill: var(--ink3);
  }
  path {
    fill: var(--heard);
  }
  .axis {
    border: 0;
    font-size: 11px;
    color: var(--ink3);
  }
  .axis div {
    position: relative;
    height: 22px;
  }
  .axis div span {
    position: absolute;
    top: 2px;
    translate: -50%;
    white-space: nowrap;
  }
  .figures {
    max-height: 240px;
    overflow-y: auto;
    margin-top: 8px;
  }
  @media (max-width: 620px) {
    .line {
      grid-template-columns: 56px minmax(0, 1fr) 48px;
    }
    .share {
      display: none;
    }
  }
</style>
