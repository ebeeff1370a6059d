<!-- The property of a switch or a setpoint, and the values that it may take. -->
<script lang="ts">
  import type { EditorProps, Scalar, SetpointTile, SwitchTile } from '../../lib/boards';
  import { display } from '../../lib/text';
  import { typed } from '../../lib/twin';
  import Sender from './Sender.svelte';

  let { tile = $bindable(), chosen }: EditorProps<SwitchTile | SetpointTile> = $props();
  const take = (state: string, text: string) =>
    Object.assign(tile, { [state]: (JSON.parse(typed(text)) as Scalar | null) ?? undefined });
</script>

<div class="fields">
  <Sender bind:device={tile.device} bind:module={tile.module} {chosen} />
  <label class="field"
    >Desired property <input
      class="mono"
      bind:value={tile.property}
      required
      placeholder="fan.speed"
      spellcheck="false"
      autocomplete="off"
    /></label
  >
  <label class="field"
    >Reported property <input
      class="mono"
      bind:value={tile.reported}
      placeholder="the same name"
      spellcheck="false"
      autocomplete="off"
    /></label
  >
</div>
<div class="fields">
  {#if tile.show === 'switch'}
    {#each ['on', 'off'] as const as state (state)}
      <label class="field narrow"
        >Value for {state}
        <input
          class="mono"
          value={display(tile[state])}
          placeholder={String(state === 'on')}
          onchange={(event) => take(state, event.currentTarget.value)}
          spellcheck="false"
        /></label
      >
    {/each}
  {:else}
    <label class="field narrow">Unit <input bind:value={tile.unit} maxlength="10" /></label>
    <label class="field narrow">Minimum <input type="number" step="any" bind:value={tile.min} /></label>
    <label class="field narrow">Maximum <input type="number" step="any" bind:value={tile.max} /></label>
    <label class="field narrow">Step <input type="number" step="any" min="0" bind:value={tile.step} /></label>
  {/if}
</div>
