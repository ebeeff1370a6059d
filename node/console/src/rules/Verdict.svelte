<!-- How a rule judges one message, for the message's trace. -->
<script lang="ts">
  import type { Message } from '../gen/drover/admin/v1/messages_pb';
  import { values } from '../lib/explanation';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { capital } from '../lib/text';

  let { rule, message }: { rule: string; message: Message } = $props();
  const found = loaded((signal) => {
    const { deviceId, moduleId, offset } = message;
    return hub.alarms.explainRule({ name: rule, deviceId, moduleId, offset }, { signal });
  });
</script>

{#if found.value?.watched && !found.error}
  {@const { latest } = found.value}
  <p>
    {#if latest}With today's rule and tags: {#if latest.inputs.length}<code>{values(latest)}</code>.{/if}
      {capital(latest.verdict)}.
    {:else}The rule is not evaluated for this message.{/if}
  </p>
{/if}

<style>
  p {
    width: 100%;
    color: var(--ink2);
  }
</style>
