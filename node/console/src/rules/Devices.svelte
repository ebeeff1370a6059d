<!-- Picks devices by their ids. Leaving the field also adds what was typed, so that no id is lost. -->
<script lang="ts">
  import { ask, askWithAssets } from '../lib/ask';
  import { nameOf, type Row } from '../lib/fleet';
  import { loaded } from '../lib/loaded.svelte';
  import { containing, statement } from '../lib/query';
  import { short } from '../lib/text';

  interface Props {
    ids: string[];
    change: (ids: string[]) => void;
    label: string;
    /** Follows the id in the label of the button that removes it. */
    from: string;
    hint: string;
    /** It also suggests assets, once something is typed. */
    assets?: boolean;
  }
  let { ids, change, label, from, hint, assets = false }: Props = $props();
  const list = $props.id();
  const LISTED = 20,
    PAUSE = 200;
  let typed = $state('');
  let isActive = $state(false);
  let input = $state<HTMLInputElement>();

  const found = loaded((signal) => (isActive ? search(typed.trim(), signal) : undefined));
  async function search(part: string, signal: AbortSignal): Promise<Row[]> {
    await new Promise((done) => setTimeout(done, PAUSE));
    signal.throwIfAborted();
    return (await (assets ? askWithAssets : ask)(statement(`TOP ${LISTED} deviceId, tags`, containing(part)), signal))
      .rows;
  }

  function add() {
    const id = typed.trim();
    typed = '';
    if (id && !ids.includes(id)) change([...ids, id]);
  }
  function remove(id: string) {
    change(ids.filter((other) => other !== id));
    input?.focus();
  }
</script>

<input
  class="input"
  {list}
  aria-label={label}
  placeholder={ids.length ? 'Add another device' : hint}
  spellcheck="false"
  autocomplete="off"
  bind:this={input}
  bind:value={typed}
  onfocus={() => (isActive = true)}
  onchange={add}
  onkeydown={({ key }) => key === 'Enter' && add()}
/>
<datalist id={list}>
  {#each found.value ?? [] as { deviceId, tags } (deviceId)}{#if !ids.includes(deviceId)}<option value={deviceId}
        >{nameOf(tags)}</option
      >{/if}{/each}
</datalist>
{#if ids.length}
  <div>
    {#each new Set(ids) as id (id)}<button
        type="button"
        class="btn mono"
        aria-label="Remove {id} from {from}"
        onclick={() => remove(id)}>{short(id, 36)} ×</button
      >{/each}
  </div>
{/if}

<style>
  input {
    min-height: 32px;
  }
  div {
    display: flex;
    flex-wrap: wrap;
    gap: 4px;
    margin-top: 4px;
  }
</style>
