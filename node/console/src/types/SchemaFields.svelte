<!-- The fields that describe a setting or the input of a command. They stand in a Row. -->
<script lang="ts">
  import { schemaRow, setChoices, setKind, type SchemaRow } from './draft';
  import Row from './Row.svelte';
  import SchemaFields from './SchemaFields.svelte';

  /** `isWhole`: the value is sent as a whole, so it can require members. */
  let { row = $bindable(), isWhole = false }: { row: SchemaRow; isWhole?: boolean } = $props();
  const id = $props.id();
  const KINDS: [SchemaRow['kind'], string][] = [
    ['number', 'Number'],
    ['integer', 'Whole number'],
    ['boolean', 'Switch'],
    ['choice', 'Choice'],
    ['string', 'Text'],
    ['object', 'Group'],
    ['array', 'List'],
    ['', 'Any value'],
  ];
</script>

<label class="field">Label <input bind:value={row.keys.label} /></label>
<div class="field">
  <label for={id}>Kind</label>
  <select {id} bind:value={() => row.kind, (kind) => setKind(row, kind)}>
    {#each KINDS as [kind, label] (kind)}<option value={kind}>{label}</option>{/each}
  </select>
</div>
{#if row.kind === 'number' || row.kind === 'integer'}
  <label class="field narrow">Unit <input bind:value={row.keys.unit} /></label>
  <label class="field narrow">Minimum <input type="number" step="any" bind:value={row.keys.minimum} /></label>
  <label class="field narrow">Maximum <input type="number" step="any" bind:value={row.keys.maximum} /></label>
{:else if row.kind === 'string'}
  <label class="field">Maximum length <input type="number" min="0" bind:value={row.keys.maxLength} /></label>
{:else if row.kind === 'choice'}
  <label class="field whole"
    >Choices, one in each line <textarea rows="3" bind:value={() => row.choices, (text) => setChoices(row, text)}
    ></textarea></label
  >
{:else if row.kind === 'object'}
  <div class="whole inner">
    {#each row.members as member, i (member)}
      <Row noun="Member" bind:name={member.name} remove={() => row.members.splice(i, 1)}>
        <SchemaFields bind:row={() => member, () => undefined} {isWhole} />
        {#if isWhole}<label class="row"><input type="checkbox" bind:checked={member.isRequired} /> Required</label>{/if}
      </Row>
    {/each}
    <p>
      <button type="button" class="btn" onclick={() => row.members.push(schemaRow('', { type: 'number' }))}
        >Add a member</button
      >
    </p>
  </div>
{:else if row.item}
  <div class="whole inner row" role="group" aria-label="Each item"><SchemaFields bind:row={row.item} isWhole /></div>
{/if}

<style>
  .inner {
    flex-wrap: wrap;
    padding-left: 12px;
    border-left: 2px solid var(--line);
  }
</style>
