<!-- The devices, the counter, the bars and the groups of a consumption. -->
<script lang="ts">
  import type { ConsumptionTile, EditorProps } from '../../lib/boards';
  import { tagName } from '../../lib/tags';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { tile = $bindable(), where, deviceType }: EditorProps<ConsumptionTile> = $props();
  const TAGS = 'tags.';
  const grouping = $derived(tile.by?.startsWith(TAGS) ? 'tag' : (tile.by ?? ''));
</script>

<div class="fields"><Devices bind:devices={tile.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  <Reading label="Counter" bind:name={() => tile.reading, (name) => (tile.reading = name ?? '')} {where} />
  <label class="field"
    >One bar for each
    <select bind:value={() => tile.per ?? '', (per) => (tile.per = (per || undefined) as ConsumptionTile['per'])}>
      <option value="">automatic</option>
      {#each ['hour', 'day', 'month'] as per (per)}<option value={per}>{per}</option>{/each}
    </select>
  </label>
  <label class="field"
    >Split by
    <select bind:value={() => grouping, (by) => (tile.by = by === 'tag' ? `${TAGS}site` : by)}>
      <option value="">nothing</option>
      <option value="tag">a tag</option>
      <option value="deviceId">device</option>
    </select>
  </label>
  {#if grouping === 'tag'}
    <label class="field"
      >Tag <input
        class="mono"
        bind:value={() => tile.by?.slice(TAGS.length) ?? '', (tag) => (tile.by = TAGS + tagName(tag))}
        required
        spellcheck="false"
        autocomplete="off"
      /></label
    >
  {/if}
</div>
