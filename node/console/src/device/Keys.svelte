<!-- How the device proves who it is. Keys are fetched only on request, because the audit log records that. -->
<script lang="ts">
  import type { Subject } from '../lib/device.svelte';
  import { gatewayOf } from '../lib/fleet';
  import { hub, NO_SECRETS, reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { SECOND } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Paste from '../parts/Paste.svelte';
  import Problem from '../parts/Problem.svelte';
  import Password from './Password.svelte';

  let { subject }: { subject: Subject } = $props();
  let isShown = $state(false);
  let asked = $state('');
  let said = $state('');
  const kind = $derived(subject.identity?.authentication?.kind);
  const names = loaded((signal) => hub.cluster.getHub({}, { signal }));
  const host = $derived(names.value?.hostNames[0] ?? location.hostname);
  const connection = (key: string) =>
    `HostName=${host};DeviceId=${subject.id};${subject.module && `ModuleId=${subject.module};`}SharedAccessKey=${key}`;
  const etag = $derived(subject.identity?.etag);
  const withKeys = loaded(
    async (signal) => (void etag, isShown ? (await subject.askIdentity({ signal })).authentication?.kind : undefined),
  );
  const keys = $derived(withKeys.value?.case === 'sas' ? withKeys.value.value : undefined);

  /** New keys end the live connection, so it is asked about once. */
  async function rotate(primary: boolean) {
    const which = primary ? 'primary' : 'secondary';
    if (asked !== which) return void (asked = which);
    asked = '';
    const request = { ifMatch: subject.identity?.etag ?? '', primary, secondary: !primary };
    try {
      if (subject.module)
        await hub.modules.rotateModuleKeys(
          { ...request, deviceId: subject.id, moduleId: subject.module },
          { headers: NO_SECRETS },
        );
      else await hub.devices.rotateKeys({ ...request, id: subject.id }, { headers: NO_SECRETS });
      said = `The ${which} key was regenerated.`;
    } catch (error) {
      said = reason(error);
    }
    subject.changed();
  }
  async function end() {
    try {
      await hub.devices.endConnection({ deviceId: subject.id, moduleId: subject.module });
      said = 'Connection closed. The device may reconnect immediately.';
    } catch (error) {
      said = reason(error);
    }
  }
  $effect(() => {
    if (!asked) return;
    const timer = setTimeout(() => (asked = ''), 10 * SECOND);
    return () => clearTimeout(timer);
  });
</script>

<section>
  {#if !session.deviceKeys}<p class="note">
      {session.role
        ? 'Requires the right to see device keys, which an administrator can give.'
        : session.lacks('registry-read')} Keys are hidden.
    </p>
  {:else if kind?.case === 'sas'}
    <p>
      The device can authenticate with either key. To rotate keys, switch the device to the secondary key, then
      regenerate the primary key.
    </p>
    {#each [['primary', keys?.primaryKey], ['secondary', keys?.secondaryKey]] as const as [which, key] (which)}
      <div class="key">
        <b>{which === 'primary' ? 'Primary key' : 'Secondary key'}</b>
        <code class="cut">{key || '•'.repeat(24)}</code>
        {#if key}
          <Paste line label="Copy key" text={key} />
          <Paste line label="Copy connection string" text={connection(key)} />
        {/if}
        <Act needs="registry-write" press={() => rotate(which === 'primary')}
          >{asked === which
            ? `Confirm: ${subject.identity?.connected ? 'this disconnects the device' : 'the old key stops working'}`
            : 'Regenerate'}</Act
        >
      </div>
    {/each}
    <button type="button" class="btn" onclick={() => (isShown = !isShown)}>{isShown ? 'Hide keys' : 'Show keys'}</button
    >
    <Problem error={withKeys.error} />
  {:else if kind?.case === 'selfSigned'}
    <p>The device authenticates with a certificate that has one of these thumbprints.</p>
    <pre>{kind.value.primary}{'\n'}{kind.value.secondary}</pre>
  {:else if kind?.case === 'certificateAuthority'}
    <p>
      The device authenticates with a certificate signed by {kind.value.name
        ? `the authority ${kind.value.name}`
        : 'any registered authority'}.
    </p>
  {:else if kind?.case === 'password' || kind?.case === 'token'}
    <p>
      The device authenticates with a {kind.case}. The hub stores only its hash.{kind.value.keepFormer
        ? ` The former ${kind.case} is still valid.`
        : ''}
    </p>
    <Password {subject} kind={kind.case} hasFormer={Boolean(kind.value.keepFormer)} />
  {:else if kind?.case === 'shared'}
    <p>
      The device shares the password of the MQTT user {kind.value.user}. Any holder of that password can act as this
      device.
    </p>
  {:else if gatewayOf(subject.id)}<p>The device has no credential: its gateway speaks for it.</p>
  {:else if subject.identity}<p>The device cannot connect: it has no credential.</p>{/if}
  <p role="status">{said}</p>
  {#if subject.identity?.connected}<Act needs="service-connect" press={end}>Disconnect</Act>{/if}
</section>

<style>
  section {
    display: grid;
    gap: 14px;
    justify-items: start;
    max-width: 900px;
    padding-top: 16px;
  }
  .key {
    display: grid;
    grid-template-columns: 108px minmax(0, 1fr) auto auto auto;
    gap: 12px;
    align-items: center;
    width: 100%;
  }
  @media (max-width: 760px) {
    .key {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
