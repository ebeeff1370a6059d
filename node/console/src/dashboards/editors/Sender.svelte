<!-- A device, and one of its modules. On a dashboard for a type, an empty field means the chosen device. -->
<script lang="ts">
  import { askWithAssets } from '../../lib/ask';
  import { nameOf } from '../../lib/fleet';
  import { loaded } from '../../lib/loaded.svelte';
  import { containing, statement } from '../../lib/query';

  let {
    device = $bindable(),
    module = $bindable(),
    chosen,
  }: { device?: string; module?: string; chosen: string } = $props();
  const id = $props.id();
  // Only the field that is being typed in asks for suggestions.
  let isFocused = $state(false);
  const devices = loaded((signal) =>
    isFocused ? askWithAssets(statement('TOP 12 deviceId, tags', containing(device ?? '')), signal) : undefined,
  );
</script>

<label class="field"
  >Device
  <input
    class="mono"
    bind:value={() => device, (typed) => (device = typed?.trim())}
    list={id}
    required={!chosen}
    placeholder={chosen && 'the chosen one'}
    spellcheck="false"
    autocomplete="off"
    onfocus={() => (isFocused = true)}
  />
</label>
<label class="field narrow"
  >Module <input class="mono" bind:value={module} placeholder="none" spellcheck="false" autocomplete="off" /></label
>
<datalist {id}
  >{#each devices.value?.rows ?? [] as { deviceId, tags } (deviceId)}<option value={deviceId}>{nameOf(tags)}</option
    >{/each}</datalist
>
