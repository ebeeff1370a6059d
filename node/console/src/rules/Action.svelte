<!-- A command and settings, as fields or as JSON. The JSON is what the rule stores, and each follows the other. -->
<script lang="ts">
  import { tick, untrack } from 'svelte';

  import {
    fieldsOf,
    flawOf,
    isNumeric,
    jsonOf,
    keyOf,
    parsed,
    type Field,
    type Offer,
    type Part,
    type Schema,
  } from '../lib/actions';
  import Editor from '../parts/Editor.svelte';

  interface Props {
    command: string;
    desired: string;
    /** Whether a field is incomplete or outside its limits. */
    isFlawed: boolean;
    offers: Offer[];
    /** It is the action at the end of the condition. */
    isEnd?: boolean;
  }
  let { command = $bindable(), desired = $bindable(), isFlawed = $bindable(), offers, isEnd = false }: Props = $props();
  const PARTS: [Part, string][] = [
    ['desired', 'Setting'],
    ['command', 'Command'],
  ];
  const id = $props.id();
  /** `isFree`: the person types its name. */
  let fields = $state<(Field & { isFree?: boolean })[]>([]);
  let isRaw = $state(false);
  let box = $state<HTMLElement>();
  /** What the fields stand for. Any other text comes from outside, and replaces them. */
  const known = { command: '', desired: '' };

  $effect(() => {
    const texts = { command, desired };
    untrack(() => {
      for (const [part] of PARTS) {
        if (texts[part] === known[part]) continue;
        const read = fieldsOf(part, (known[part] = texts[part]));
        fields = [...fields.filter((field) => field.part !== part), ...(read ?? [])];
        if (!read) isRaw = true;
      }
    });
  });
  function write(part: Part) {
    known[part] = jsonOf(part, fields);
    if (part === 'command') command = known.command;
    else desired = known.desired;
  }

  const offered = $derived(new Map(offers.map((offer) => [keyOf(offer), offer])));
  const unused = $derived([...offered].filter(([key]) => !fields.some((field) => keyOf(field) === key)));
  const title = ({ path, schema }: Offer) => schema.label ?? path.join('.');
  const flaws = $derived(
    fields.map((field, i) => {
      if (!field.path.every(Boolean)) return 'Enter a name.';
      const overlaps = ({ part, path }: Field) =>
        part === field.part && path.every((name, depth) => name === (field.path[depth] ?? name));
      if (fields.slice(0, i).some(overlaps)) return 'This name is used twice.';
      if (!field.json) return 'Enter a value.';
      // In a patch, null removes a setting.
      if (field.part === 'desired' && field.json === 'null') return '';
      const schemas = offers.filter((offer) => keyOf(offer) === keyOf(field));
      return schemas.map(({ schema }) => flawOf(field.json, schema)).find(Boolean) ?? '';
    }),
  );
  $effect(() => void (isFlawed = flaws.some(Boolean)));

  async function add(field: Field & { isFree?: boolean }) {
    fields.push(field);
    await tick();
    box?.querySelector<HTMLElement>('.field:last-of-type :is(input, select)')?.focus();
  }
  function remove(field: Field) {
    fields = fields.filter((other) => other !== field);
    write(field.part);
    box?.querySelector<HTMLElement>('.add button')?.focus();
  }
  function set(field: Field, change: Partial<Field> & { isFree?: boolean }) {
    Object.assign(field, change);
    write(field.part);
  }

  const isText = ({ type, maxLength }: Schema) => type === 'string' || maxLength !== undefined;
  /** Without a schema, `5` is a number, `true` is a boolean, and what is no JSON is a text. */
  function toJson(typed: string, schema: Schema): string {
    if (!typed) return '';
    if (!isText(schema) && parsed(typed) !== undefined) return typed;
    return isNumeric(schema) ? String(Number(typed)) : JSON.stringify(typed);
  }
  function toTyped(json: string, schema: Schema): string {
    const value = parsed(json);
    return typeof value === 'string' && (isText(schema) || parsed(value) === undefined) ? value : json;
  }
  const limits = ({ minimum, maximum }: Schema) =>
    [minimum !== undefined && `from ${minimum}`, maximum !== undefined && `up to ${maximum}`].filter(Boolean).join(' ');
</script>

<div role="group" aria-label={isEnd ? 'When the condition ends' : 'When the condition holds'} bind:this={box}>
  {#each fields as field, i (field)}
    {@const offer = field.isFree ? undefined : offered.get(keyOf(field))}
    {@const schema = offer?.schema ?? {}}
    {@const kind = field.part === 'command' ? 'Command' : 'Setting'}
    {@const choices = schema.enum ?? (schema.type === 'boolean' ? [true, false] : undefined)}
    {@const label = offer ? undefined : `${kind} value`}
    <section class="field">
      <span class="dim">{field.part === 'command' ? 'send' : 'set'}</span>
      {#if offer}<label class="cut" for="{id}-{i}">{title(offer)}</label>
      {:else}<input
          class="input"
          aria-label="{kind} name"
          placeholder={field.part === 'command' ? 'valve' : 'running'}
          spellcheck="false"
          value={field.path.join('.')}
          oninput={({ currentTarget }) => set(field, { path: currentTarget.value.trim().split('.'), isFree: true })}
        />{/if}
      {#if choices}
        {@const options = choices.map((choice) => JSON.stringify(choice))}
        <select
          class="input"
          id="{id}-{i}"
          aria-label={label}
          aria-invalid={Boolean(flaws[i])}
          aria-describedby="{id}-{i}-flaw"
          value={field.json}
          onchange={({ currentTarget }) => set(field, { json: currentTarget.value })}
        >
          {#if !options.includes(field.json)}<option value={field.json}>{field.json || 'Choose…'}</option>{/if}
          {#each options as option, n (n)}<option value={option}>{String(choices[n])}</option>{/each}
        </select>
      {:else}<input
          class="input"
          id="{id}-{i}"
          aria-label={label}
          aria-invalid={Boolean(flaws[i])}
          aria-describedby="{id}-{i}-flaw"
          type={isNumeric(schema) ? 'number' : 'text'}
          min={schema.minimum}
          max={schema.maximum}
          step={schema.type === 'integer' ? 1 : 'any'}
          placeholder={limits(schema) || 'value'}
          spellcheck="false"
          value={toTyped(field.json, schema)}
          oninput={({ currentTarget }) => set(field, { json: toJson(currentTarget.value, schema) })}
        />{/if}
      <span class="dim">{schema.unit ?? ''}</span>
      <button
        type="button"
        class="btn bare"
        aria-label="Remove {kind.toLowerCase()} {i + 1}"
        onclick={() => remove(field)}>×</button
      >
      {#if flaws[i]}<p id="{id}-{i}-flaw" role={field.json ? 'alert' : undefined}>{flaws[i]}</p>{/if}
    </section>
  {/each}
  <div class="add">
    {#each unused as [key, offer] (key)}<button
        type="button"
        class="btn"
        onclick={() => add({ part: offer.part, path: offer.path, json: '' })}
        >{offer.part === 'command' ? 'Send' : 'Set'} {title(offer)}</button
      >{/each}
    {#each PARTS as [part, kind] (part)}<button
        type="button"
        class="btn bare"
        onclick={() => add({ part, path: [''], json: '', isFree: true })}>Add a {kind.toLowerCase()}</button
      >{/each}
    <button type="button" class="btn bare" aria-expanded={isRaw} onclick={() => (isRaw = !isRaw)}>JSON</button>
  </div>
  {#if isRaw || (!isEnd && !fields.length)}
    <div class="raw" onfocusin={() => (isRaw = true)}>
      <Editor
        bind:text={command}
        language="json"
        line
        label={isEnd ? 'A command at the end, as JSON' : 'A command for the device, as JSON'}
        hint={'or as JSON: {"compressor": "on"}'}
      />
    </div>
  {/if}
  {#if isRaw}
    <div class="raw">
      <Editor
        bind:text={desired}
        language="json"
        line
        label={isEnd ? 'Settings at the end, as JSON' : 'A patch for the desired properties'}
        hint={'desired properties: {"rate": 5}'}
      />
    </div>
  {/if}
</div>

<style>
  .field {
    display: grid;
    grid-template-columns: 30px minmax(0, 1fr) minmax(0, 1fr) auto auto;
    gap: 0 6px;
    align-items: center;
    margin-bottom: 4px;
  }
  .input {
    min-height: 32px;
  }
  label {
    font-weight: 600;
  }
  p {
    grid-column: 2 / -1;
    color: var(--t1);
    font-size: 12px;
    line-height: 17px;
  }
  .add {
    display: flex;
    flex-wrap: wrap;
    gap: 4px;
    align-items: center;
    min-height: 32px;
    max-height: 160px;
    overflow-y: auto;
    padding: 3px;
    margin: 0 -3px;
  }
  .raw {
    margin-top: 4px;
  }
</style>
