<!-- The field for a value of a schema: a number, a switch, a choice, a text, a group or a list. An empty field gives `undefined`. -->
<script lang="ts">
  import { excess, title } from '../lib/readings';
  import { blank, kindOf, limitsOf, membersOf, withMember, type Schema } from '../lib/schema';
  import { display } from '../lib/text';
  import { get, typed, type Json } from '../lib/twin';
  import SchemaField from './SchemaField.svelte';

  interface Props {
    schema: Schema;
    /** It gives the label, unless the schema has one. */
    name: string;
    value: Json | undefined;
    disabled?: boolean;
    required?: boolean;
  }
  let { schema, name, value = $bindable(), disabled = false, required = false }: Props = $props();
  const id = $props.id();
  const kind = $derived(kindOf(schema));
  const label = $derived(schema.label || title(name));
  const members = $derived(membersOf(schema));
  const items = $derived(Array.isArray(value) ? value : []);
  const wrong = $derived(
    typeof value !== 'number'
      ? ''
      : excess(value, schema) || (kind === 'integer' && !Number.isInteger(value) ? 'not a whole number' : ''),
  );
  const hint = $derived([limitsOf(schema), schema.description].filter(Boolean).join('. '));
  const common = $derived({ id, disabled, 'aria-describedby': `${id}-hint` });
  /** The text of a value without a type, as it was typed. */
  let free = $state.raw<{ text: string; shown: string }>();

  function takeFree(text: string) {
    const next = text.trim() ? (JSON.parse(typed(text)) as Json) : undefined;
    [free, value] = [{ text, shown: display(next) }, next];
  }
</script>

{#if kind === 'object' && members.length}
  <fieldset>
    <legend>{label}</legend>
    {#each members as [key, member] (key)}
      <SchemaField
        schema={member}
        name={key}
        {disabled}
        required={schema.required?.includes(key)}
        bind:value={() => get(value, [key]), (next) => (value = withMember(value, key, next))}
      />
    {/each}
    {#if hint}<span class="dim">{hint}</span>{/if}
  </fieldset>
{:else if kind === 'array'}
  <fieldset>
    <legend>{label}</legend>
    {#each items as item, i (i)}
      <div class="row">
        <div class="grow">
          <SchemaField
            schema={{ ...schema.items, label: `${schema.items?.label || 'Item'} ${i + 1}` }}
            {name}
            {disabled}
            bind:value={() => item ?? undefined, (next) => (value = items.with(i, next ?? null))}
          />
        </div>
        <button
          type="button"
          class="btn bare"
          {disabled}
          aria-label="Remove item {i + 1} of {label}"
          onclick={() => (value = items.toSpliced(i, 1))}>Remove</button
        >
      </div>
    {/each}
    <p>
      <button
        type="button"
        class="btn"
        {disabled}
        onclick={() => (value = [...items, blank(schema.items ?? {}) ?? null])}>Add an item</button
      >
    </p>
  </fieldset>
{:else}
  <div class="field">
    <label for={id}>{label}</label>
    {#if kind === 'boolean'}
      <span
        ><input
          {...common}
          type="checkbox"
          role="switch"
          bind:checked={() => value === true, (on) => (value = on)}
        /></span
      >
    {:else if kind === 'choice'}
      <select
        {...common}
        {required}
        bind:value={() => schema.enum?.findIndex((each) => each === value) ?? -1, (i) => (value = schema.enum?.[i])}
      >
        <option value={-1}>Choose…</option>
        {#each schema.enum ?? [] as each, i (i)}<option value={i}>{display(each)}</option>{/each}
      </select>
    {:else if kind === 'number' || kind === 'integer'}
      <input
        {...common}
        {required}
        type="number"
        min={schema.minimum}
        max={schema.maximum}
        step={kind === 'integer' ? 1 : 'any'}
        aria-invalid={Boolean(wrong)}
        bind:value={() => (typeof value === 'number' ? value : null), (next) => (value = next ?? undefined)}
      />
    {:else if kind === 'string'}
      <input {...common} {required} bind:value={() => display(value), (next) => (value = next || undefined)} />
    {:else}
      <input
        {...common}
        {required}
        spellcheck="false"
        bind:value={() => (free?.shown === display(value) ? free.text : display(value)), takeFree}
      />
    {/if}
    <span id="{id}-hint" class="dim"
      >{#if wrong}<b>{value} is {wrong}.</b>{' '}{/if}{hint}</span
    >
  </div>
{/if}

<style>
  fieldset {
    display: grid;
    gap: 8px;
    min-width: 0;
    padding: 4px 0 4px 12px;
    border: 0;
    border-left: 2px solid var(--line);
  }
  legend {
    padding: 0;
    font-weight: 600;
  }
  b {
    color: var(--ink);
    font-weight: 600;
  }
  [type='checkbox'] {
    appearance: none;
    display: flex;
    align-items: center;
    width: 54px;
    height: 30px;
    margin: 0;
    padding: 0 4px;
    border: 1.5px solid var(--edge);
    border-radius: 15px;
    background: var(--sunk);
    color: var(--edge);
    cursor: pointer;
  }
  [type='checkbox']::before {
    content: '';
    border: 10px solid;
    border-radius: 50%;
  }
  [type='checkbox']:checked {
    justify-content: end;
    border-color: var(--accent);
    background: var(--accent);
    color: var(--on-accent);
  }
  [type='checkbox']:disabled {
    border-color: var(--edge);
    background: var(--quiet);
    color: var(--ink3);
    cursor: not-allowed;
  }
</style>
