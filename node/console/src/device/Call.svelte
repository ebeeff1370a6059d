<!-- Calls a method of a connected device and shows its answer. Nothing is stored. -->
<script lang="ts">
  import type { Subject } from '../lib/device.svelte';
  import { hub, reason } from '../lib/hub.svelte';
  import { indented } from '../lib/text';
  import Act from '../parts/Act.svelte';

  let { subject, close }: { subject: Subject; close: () => void } = $props();
  let name = $state('');
  let payload = $state('');
  let answer = $state.raw<{ status: number; payload: string; ms: number }>();
  let failure = $state('');

  async function call() {
    [answer, failure] = [undefined, ''];
    const begun = performance.now();
    try {
      const { status, payload: said } = await hub.methods.invokeMethod({
        deviceId: subject.id,
        moduleId: subject.module,
        methodName: name.trim(),
        payload: payload.trim(),
      });
      answer = { status, payload: indented(said), ms: Math.max(1, Math.round(performance.now() - begun)) };
    } catch (error) {
      failure = reason(error);
    }
  }
</script>

<section class="panel" aria-label="Call a method">
  <div class="two">
    <!-- svelte-ignore a11y_autofocus: the person has just asked for this field -->
    <label class="field"
      >Method <input class="mono" bind:value={name} spellcheck="false" placeholder="reboot" autofocus /></label
    >
    <label class="field"
      >Payload, JSON <input class="mono" bind:value={payload} spellcheck="false" placeholder="null" /></label
    >
  </div>
  {#if answer}<p role="status">The device returned {answer.status} in {answer.ms} ms.</p>
    <pre>{answer.payload}</pre>{/if}
  {#if failure}<p role="alert">{failure}</p>{/if}
  <div class="row end">
    <button type="button" class="btn" onclick={close}>Close</button>
    <Act needs="service-operate" go press={call} off={name.trim() ? '' : 'Enter the name of a method first.'}>Call</Act>
  </div>
</section>

<style>
  section {
    display: grid;
    gap: 12px;
    margin-bottom: 16px;
  }
  .two {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(220px, 1fr));
    gap: 16px;
  }
  .end {
    justify-content: flex-end;
  }
  pre {
    max-height: 240px;
    overflow: auto;
    padding: 10px 12px;
    background: var(--sunk);
    border-radius: 6px;
  }
</style>
