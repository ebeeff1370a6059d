<!-- Replaces the password or the token of a device. The hub shows a generated one only once. -->
<script lang="ts">
  import Sheet from '../assets/Sheet.svelte';
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import Act from '../parts/Act.svelte';
  import Paste from '../parts/Paste.svelte';
  import Problem from '../parts/Problem.svelte';

  let { subject, kind, hasFormer }: { subject: Subject; kind: 'password' | 'token'; hasFormer: boolean } = $props();
  let isOpen = $state(false),
    secret = $state(''),
    keepFormer = $state(false),
    generated = $state(''),
    said = $state(''),
    error = $state.raw<unknown>();

  /** Returns the secret if the hub has generated it. */
  async function update(value: { secret?: string; generate?: boolean; keepFormer: boolean }): Promise<string> {
    const request = { ifMatch: subject.identity?.etag ?? '', authentication: { kind: { case: kind, value } } };
    try {
      const { authentication } = await (subject.module
        ? hub.modules.updateModule({ ...request, deviceId: subject.id, moduleId: subject.module })
        : hub.devices.updateDevice({ ...request, id: subject.id }));
      return authentication?.kind.case === kind ? authentication.kind.value.secret : '';
    } finally {
      subject.changed();
    }
  }
  async function replace() {
    generated = await update({ secret, generate: !secret, keepFormer });
    [isOpen, secret, error, said] = [false, '', undefined, `The ${kind} was replaced.`];
  }
  const endFormer = () =>
    update({ keepFormer: false }).then(
      () => ([error, said] = [undefined, `The former ${kind} is no longer valid.`]),
      (failure: unknown) => (error = failure),
    );
</script>

<div class="row">
  <Act needs="registry-write" press={() => (isOpen = true)}>Replace the {kind}</Act>
  {#if hasFormer}<Act needs="registry-write" press={endFormer}>Revoke the former {kind}</Act>{/if}
</div>
{#if isOpen}
  <Sheet label="Replace the {kind}" action="Replace" save={replace} close={() => (isOpen = false)}>
    <label class="field"
      >New {kind}
      <input
        type="password"
        autocomplete="new-password"
        bind:value={secret}
        placeholder="Leave empty to generate one"
      /></label
    >
    <label class="row"><input type="checkbox" bind:checked={keepFormer} /> Keep the present one valid, too</label>
    {#if !keepFormer}<p>This disconnects the device. It cannot connect until it has the new {kind}.</p>{/if}
  </Sheet>
{/if}
<Problem {error} />
{#if said}<p role="status">{said}{generated && ' Copy the new one now: the hub keeps only its hash.'}</p>{/if}
{#if generated}<Paste text={generated} />{/if}

<style>
  div {
    flex-wrap: wrap;
  }
</style>
