<!-- The devices, the counter, the bars and the groups of a consumption. -->
<script lang="ts">
  import type { ConsumptionWidget, EditorProps } from '../../lib/dashboards';
  import { tagName } from '../../lib/tags';
  import Devices from './Devices.svelte';
  import Reading from './Reading.svelte';

  let { widget = $bindable(), where, deviceType }: EditorProps<ConsumptionWidget> = $props();
  const TAGS = 'tags.';
  const grouping = $derived(widget.by?.startsWith(TAGS) ? 'tag' : (widget.by ?? ''));
</script>

<div class="fields"><Devices bind:devices={widget.devices} usual={deviceType ? 'all of the type' : undefined} /></div>
<div class="fields">
  <Reading label="Counter" bind:name={() => widget.reading, (name) => (widget.reading = name ?? '')} {where} />
  <label class="field"
    >One bar for each
    <select bind:value={() => widget.per ?? '', (per) => (widget.per = (per || undefined) as ConsumptionWidget['per'])}>
      <option value="">automatic</option>
      {#each ['hour', 'day', 'month'] as per (per)}<option value={per}>{per}</option>{/each}
    </select>
  </label>
  <label class="field"
    >Split by
    <select bind:value={() => grouping, (by) => (widget.by = by === 'tag' ? `${TAGS}site` : by)}>
      <option value="">nothing</option>
      <option value="tag">a tag</option>
      <option value="deviceId">device</option>
    </select>
  </label>
  {#if grouping === 'tag'}
    <label class="field"
      >Tag <input
        class="mono"
        bind:value={() => widget.by?.slice(TAGS.length) ?? '', (tag) => (widget.by = TAGS + tagName(tag))}
        required
        spellcheck="false"
        autocomplete="off"
      /></label
    >
  {/if}
</div>
