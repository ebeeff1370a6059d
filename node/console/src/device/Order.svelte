<!-- One command of the device's type, with the fields of its input. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import type { Subject } from '../lib/device.svelte';
  import { hub, reason } from '../lib/hub.svelte';
  import { title } from '../lib/readings';
  import { blank, type Command } from '../lib/schema';
  import { short } from '../lib/text';
  import { HOUR, SECOND } from '../lib/time.svelte';
  import { show } from '../lib/twin';
  import Act from '../parts/Act.svelte';
  import SchemaField from '../parts/SchemaField.svelte';

  let { subject, name, command, disabled }: { subject: Subject; name: string; command: Command; disabled: boolean } =
    $props();
  const label = $derived(command.label || title(name));
  let value = $state.raw(untrack(() => (command.input ? blank(command.input) : undefined)));
  let said = $state('');
  let failure = $state('');

  async function call() {
    const { status, payload } = await hub.methods.invokeMethod({
      deviceId: subject.id,
      methodName: name,
      payload: show(value),
    });
    const answer = `${status}${payload && payload !== 'null' ? `: ${short(payload)}` : '.'}`;
    if (status >= 400) failure = `The device refused it with ${answer}`;
    else said = `The device returned ${answer}`;
  }
  async function queue() {
    await hub.commands.sendCommand({
      deviceId: subject.id,
      body: new TextEncoder().encode(show(value)),
      applicationProperties: [{ key: 'name', value: name }],
      ...(value !== undefined && { contentType: 'application/json', contentEncoding: 'utf-8' }),
      expiry: { case: 'timeToLive', value: { seconds: BigInt(HOUR / SECOND), nanos: 0 } },
    });
    said = 'Queued for an hour at most. Track it under Commands.';
    subject.changed();
  }
  async function send() {
    [said, failure] = ['', ''];
    await (command.method ? call() : queue()).catch((error: unknown) => (failure = reason(error)));
  }
</script>

<div role="group" aria-label="Command {label}">
  <p><b>{label}</b> <span class="dim">{short(command.description ?? '')}</span></p>
  {#if command.input}<SchemaField schema={command.input} name="value" {disabled} required bind:value />{/if}
  <p class="row">
    <span class="grow mid" role="status">{said}</span>
    <Act needs="service-operate" press={send} off={command.input && value === undefined ? 'Enter a value first.' : ''}
      >{command.method ? 'Call' : 'Send'} {short(label, 24)}</Act
    >
  </p>
  {#if failure}<p class="note" role="alert"><b>{failure}</b></p>{/if}
</div>

<style>
  div {
    display: grid;
    gap: 6px;
    align-content: start;
    overflow-wrap: anywhere;
  }
  b {
    font-weight: 600;
  }
</style>
