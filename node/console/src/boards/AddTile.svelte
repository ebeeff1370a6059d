<!-- Chooses a reading for a board, among those that a device has sent. -->
<script lang="ts">
  import { ask } from '../lib/ask';
  import type { Tile } from '../lib/boards';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted, statement } from '../lib/query';
  import { numberOf } from '../lib/readings';

  let { add }: { add: (tile: Tile) => void } = $props();
  let device = $state('');
  let reading = $state('');
  const devices = loaded((signal) => ask(statement('TOP 12 deviceId', `CONTAINS(deviceId, ${quoted(device)})`), signal));
  const newest = loaded((signal) => (device ? hub.readings.getNewestReadings({ deviceId: device }, { signal }) : undefined));
  const names = $derived((newest.value?.readings ?? []).filter(({ value }) => numberOf(value) !== undefined).map(({ name }) => name));

  function submit(event: SubmitEvent) {
    event.preventDefault();
    add({ device: device.trim(), reading: reading.trim() });
    reading = '';
  }
</script>

<form class="row" onsubmit={submit}>
  <label class="field">Device <input class="mono" bind:value={device} list="devices" required spellcheck="false" autocomplete="off"></label>
  <label class="field">Reading <input class="mono" bind:value={reading} list="readings" required spellcheck="false" autocomplete="off"></label>
  <button class="btn">Add tile</button>
  <datalist id="devices">{#each devices.value?.rows ?? [] as { deviceId } (deviceId)}<option value={deviceId}></option>{/each}</datalist>
  <datalist id="readings">{#each names as name (name)}<option value={name}></option>{/each}</datalist>
</form>

<style>
  form { flex-wrap: wrap; align-items: end; }
  button { min-height: 30px; }
</style>
