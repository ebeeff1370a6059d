<!-- Deletes the wrong readings that a chart shows, and undoes earlier corrections of that reading. -->
<script lang="ts">
  import Sheet from '../assets/Sheet.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import type { Source } from '../lib/series.svelte';
  import { counted } from '../lib/text';
  import { ms, range, stamp, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';

  let { source, changed, close }: { source: Source; changed: () => void; close: () => void } = $props();
  const ids = $derived({ deviceId: source.device, moduleId: source.module ?? '' });
  const [from, until] = $derived([range.start, range.end]);
  let done = $state('');
  let below = $state<number | null>(null);
  let above = $state<number | null>(null);
  let reason = $state('');
  let error = $state.raw<unknown>();
  const all = loaded((signal) => hub.history.listCorrections(ids, { signal }));
  const earlier = $derived(all.value?.corrections.filter(({ name, undone }) => name === source.name && !undone) ?? []);

  async function remove() {
    const bounds = { below: below ?? undefined, above: above ?? undefined },
      period = { from: stamp(from), until: stamp(until) };
    const { number, deleted, pending, results, assets } = await hub.history.deleteReadings({
      ...ids,
      name: source.name,
      ...period,
      ...bounds,
      reason,
    });
    if (number === undefined) throw new Error('no reading matches');
    done = pending ? 'Deleted. Hourly figures will follow.' : `Deleted ${counted(Number(deleted), 'reading')}.`;
    if (results.length) done += ` Also deleted their results: ${results.join(', ')}.`;
    if (assets.length) done += ` Also deleted the results of assets: ${assets.join(', ')}.`;
    all.again();
    changed();
  }
  async function undo(number: bigint) {
    [error, done] = [undefined, ''];
    await hub.history.undoCorrection({ ...ids, number }).catch((failure: unknown) => (error = failure));
    all.again();
    changed();
  }
</script>

<Sheet label="Delete readings of {source.name}" action="Delete" save={remove} {close}>
  <p>
    Without a bound, this deletes all readings from {time(from, 'dated')} to {time(until, 'dated')}. Zoom the chart to
    choose another time, of at most 31 days. It also deletes what formulas have computed from them. The messages stay,
    and you can undo it.
  </p>
  <label class="field">Only values below <input type="number" step="any" bind:value={below} /></label>
  <label class="field">Or above <input type="number" step="any" bind:value={above} /></label>
  <label class="field">Reason, which every reader sees <input maxlength="200" bind:value={reason} /></label>
  {#if done}<p role="status">{done}</p>{/if}
  {#if earlier.length}
    <ul aria-label="Earlier corrections">
      {#each earlier as it (it.number)}
        <li class="row">
          <span class="grow"
            >{it.set ? 'Set at' : 'Deleted from'}
            {time(ms(it.from) ?? 0, 'dated')}{it.set ? '' : ` to ${time(ms(it.until) ?? 0, 'dated')}`}{it.below ===
            undefined
              ? ''
              : `, below ${it.below}`}{it.above === undefined ? '' : `, above ${it.above}`}{it.reason &&
              `: ${it.reason}`}</span
          ><Act needs="registry-write" fleet bare press={() => undo(it.number)}>Undo</Act>
        </li>
      {/each}
    </ul>
  {/if}
  <Problem error={error ?? all.error} />
</Sheet>
