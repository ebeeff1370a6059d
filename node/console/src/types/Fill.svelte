<!-- Fills the form of a type from what a device has sent, or from DTDL. It only adds rows. -->
<script lang="ts">
  import { onMount, untrack } from 'svelte';

  import type { ConvertedType } from '../gen/drover/admin/v1/types_pb';
  import { hub, reason } from '../lib/hub.svelte';
  import { meaningOf, valuesOf } from '../lib/readings';
  import { counted, short } from '../lib/text';
  import { parse } from '../lib/twin';
  import Act from '../parts/Act.svelte';
  import { addNew, draftOf, guess, schemaRow, type Draft } from './draft';

  interface Props {
    draft: Draft;
    device: string;
    /** Takes the name that DTDL suggests. */
    suggest: (name: string) => void;
  }
  let { draft = $bindable(), device = $bindable(), suggest }: Props = $props();
  const READINGS_MAX = 200;
  let said = $state('');
  let failure = $state('');
  let converted = $state.raw<ConvertedType[]>([]);
  let leftOut = $state.raw<string[]>([]);

  async function attempt(run: () => Promise<void>) {
    [said, failure, converted, leftOut] = ['', '', [], []];
    await run().catch((error: unknown) => (failure = reason(error)));
  }
  const fromDevice = () =>
    attempt(async () => {
      const deviceId = device.trim();
      const [{ readings }, twin] = await Promise.all([
        hub.readings.getNewestReadings({ deviceId }),
        hub.twins.getTwin({ deviceId }),
      ]);
      const values = valuesOf(readings);
      const sent = [...values]
        .filter(([name, value]) => typeof value !== 'string' || !/(^|[._])unit$|Unit$/.test(name))
        .slice(0, READINGS_MAX)
        .map(([name]) => ({ name, keys: { unit: meaningOf(name, values).unit } }));
      const set = Object.entries(parse(twin.desired?.properties))
        .filter(([name]) => !name.startsWith('$'))
        .map(([name, value]) => schemaRow(name, guess(value)));
      said =
        sent.length || set.length
          ? `Added ${counted(addNew(draft.readings, sent), 'reading')} and ${counted(addNew(draft.settings, set), 'setting')} of ${deviceId}.`
          : `${deviceId} has sent no readings yet.`;
    });
  function take(type: ConvertedType) {
    const more = draftOf(type.document);
    if (!more) return;
    const added =
      addNew(draft.readings, more.readings) +
      addNew(draft.settings, more.settings) +
      addNew(draft.commands, more.commands);
    draft.keys.modelIds = [...new Set([...(draft.keys.modelIds ?? []), ...(more.keys.modelIds ?? [])])];
    draft.keys.description ||= more.keys.description;
    draft.keys.main ||= more.keys.main;
    [said, converted, leftOut] = [`Added ${counted(added, 'entry', 'entries')} of ${type.name}.`, [], type.leftOut];
    suggest(type.name);
  }
  const fromFiles = (field: HTMLInputElement) =>
    attempt(async () => {
      const files = await Promise.all([...(field.files ?? [])].map((file) => file.text()));
      field.value = '';
      const { types } = await hub.types.convertDtdl({ files });
      if (types.length === 1 && types[0]) take(types[0]);
      else [converted, said] = [types, `The files describe ${counted(types.length, 'type')}.`];
    });
  const isEmpty = untrack(() => !Object.keys(draft.keys).length);
  onMount(() => void (device && isEmpty && fromDevice()));
</script>

<section class="panel" aria-label="Fill the form">
  <div class="row">
    <label class="field grow">Example device <input class="mono" bind:value={device} spellcheck="false" /></label>
    <Act needs="service-read" past press={fromDevice} off={device.trim() ? '' : 'Enter the id of a device first.'}
      >Fill from its messages</Act
    >
  </div>
  <label class="field"
    >Or fill from DTDL files, with their components and parents
    <input
      type="file"
      multiple
      accept=".json,application/json"
      onchange={(event) => fromFiles(event.currentTarget)}
    /></label
  >
  <p class="mid" role="status">{said}</p>
  {#each converted as type, i (i)}<p>
      <button type="button" class="btn" onclick={() => take(type)}>Use {type.name}</button>
    </p>{/each}
  {#if leftOut.length}<ul class="note" aria-label="Left out">
      {#each leftOut as line, i (i)}<li>Left out: {short(line)}</li>{/each}
    </ul>{/if}
  {#if failure}<p class="note" role="alert">{failure}</p>{/if}
</section>

<style>
  section {
    display: grid;
    gap: 8px;
  }
  .row {
    flex-wrap: wrap;
    align-items: end;
  }
  .grow {
    flex-basis: 140px;
  }
</style>
