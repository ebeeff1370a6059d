<!-- The form of a type's register map, above its live values. It reads `text` once, and reports each edit as a whole document. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { decoded } from '../files/devices';
  import { reason } from '../lib/hub.svelte';
  import { session } from '../lib/session.svelte';
  import { counted, rowwise } from '../lib/text';
  import Live from './Live.svelte';
  import { mapOf, mistakeOf, newRow, ORDERS, rowsOf, textOf } from './map';
  import Register from './Register.svelte';

  interface Props {
    /** The name of the type. */
    name: string;
    text: string;
    edit: (text: string) => void;
    /** Why the form cannot be saved; empty if it can. */
    mistake?: string;
  }
  let { name, text, edit, mistake = $bindable('') }: Props = $props();
  const BYTES_MAX = 1024 * 1024;
  const first = untrack(() => text),
    parsed = mapOf(first);
  let map = $state(parsed ?? { keys: {}, rows: [], rest: {} });
  const unchanged = untrack(() => textOf(map));
  let reported = unchanged;
  let said = $state('');
  let failure = $state('');

  $effect(() => {
    const now = textOf(map);
    if (now !== reported) untrack(() => edit(now === unchanged ? first : rowwise(now, 3)));
    reported = now;
  });
  $effect(() => {
    mistake = parsed ? mistakeOf(map) : '';
    return () => (mistake = '');
  });

  async function take(field: HTMLInputElement) {
    const [file] = field.files ?? [];
    [said, failure] = ['', ''];
    try {
      if (!file) return;
      if (file.size > BYTES_MAX) throw new Error('the file has more than 1 MiB');
      const rows = rowsOf(decoded(new Uint8Array(await file.arrayBuffer())));
      map.rows = [...map.rows.filter((old) => !rows.some((row) => row.name === old.name.trim())), ...rows];
      said = `Imported ${counted(rows.length, 'value')}.`;
    } catch (error) {
      failure = `Nothing was imported. ${reason(error)}`;
    }
    field.value = '';
  }
</script>

{#if !parsed}<p class="note">The form cannot show this document. Correct it under JSON.</p>
{:else}
  <section aria-label="Register map">
    <div class="row">
      <label class="field"
        >Import a CSV file <input
          type="file"
          accept=".csv,.tsv,.txt,text/csv"
          onchange={(event) => take(event.currentTarget)}
        /></label
      >
      <label class="field"
        >Addresses start at <select bind:value={map.keys.base}
          ><option value={0}>0</option><option value={1}>1</option></select
        ></label
      >
      <label class="field"
        >Byte order <select bind:value={map.keys.order}
          >{#each ORDERS as order (order)}<option>{order}</option>{/each}</select
        ></label
      >
      <label class="field"
        >Registers per request <input
          type="number"
          min="1"
          max="125"
          placeholder="125"
          bind:value={map.keys.maxRegisters}
        /></label
      >
      <label class="field"
        >Read across gaps of <input
          type="number"
          min="0"
          max="124"
          placeholder="0"
          bind:value={map.keys.maxGap}
        /></label
      >
    </div>
    {#if failure}<p class="note" role="alert"><b>{failure}</b></p>{/if}
    {#if map.rows.length}
      <div class="scroll">
        <table>
          <thead
            ><tr
              >{#each ['Name', 'Table', 'Address', 'Type', 'Scale', 'Unit', 'Access'] as title (title)}<th>{title}</th
                >{/each}<td></td></tr
            ></thead
          >
          {#each map.rows as row, i (row)}<Register
              bind:row={() => row, () => undefined}
              remove={() => map.rows.splice(i, 1)}
            />{/each}
        </table>
      </div>
    {/if}
    <p class="row">
      <button type="button" class="btn" onclick={() => map.rows.push(newRow())}>Add a value</button>
      <span class="mid" role="status">{mistake || said}</span>
    </p>
  </section>
  {#if session.may('cluster-admin')}<Live {name} bind:map />{/if}
{/if}

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 8px;
  }
  .row {
    flex-wrap: wrap;
  }
  div.row {
    align-items: end;
  }
  .field {
    flex: 0 1 140px;
  }
  .field:first-child {
    flex-basis: 280px;
  }
  .scroll {
    max-height: 50dvh;
    overflow-y: auto;
  }
  .note {
    overflow-wrap: anywhere;
  }
</style>
