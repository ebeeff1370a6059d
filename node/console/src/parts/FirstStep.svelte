<!-- The page of an empty hub: one line to paste that sends a reading. The device appears by itself. -->
<script lang="ts">
  import { hub, reason } from '../lib/hub.svelte';
  import { live } from '../lib/live.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { shell } from '../lib/query';
  import { session } from '../lib/session.svelte';
  import { DAY, SECOND } from '../lib/time.svelte';
  import Act from './Act.svelte';
  import Paste from './Paste.svelte';

  let { device, heard }: { device: string | undefined; heard: () => void } = $props();
  const FIRST = 'device-1';
  let made = $state('');
  let failure = $state('');
  /** The command for an existing device needs its key, and the audit log records that read. */
  let isAsked = $state(false);
  const id = $derived(device ?? made);

  const line = loaded(async (signal) => {
    if (!session.deviceKeys || (id && !made && !isAsked)) return '';
    const name = id || FIRST;
    const [names, registered] = await Promise.all([
      hub.cluster.getHub({}, { signal }),
      id ? hub.devices.getDevice({ id }, { signal }) : undefined,
    ]);
    const kind = registered?.authentication?.kind,
      host = names.hostNames[0] ?? location.hostname;
    const publish = (password: string) =>
      [
        `mosquitto_pub -h ${names.publicUrl ? host : location.hostname} -p ${names.mqttsPort || 8883} --cafile ca.pem -i ${shell(name)} -q 1 \\`,
        `  -u ${shell(`${host}/${name}/?api-version=2021-04-12`)} -P ${password} \\`,
        `  -t ${shell(`devices/${name}/messages/events/`)} -m '{"temperature": 21.5}'`,
      ].join('\n');
    if (!registered) return `drover devices create ${name} &&\n${publish(`"$(drover devices sas-token ${name})"`)}`;
    return kind?.case === 'sas' ? publish(shell(await sign(`${host}/devices/${name}`, kind.value.primaryKey))) : '';
  });

  // The first message changes the whole page, so it must not be missed.
  $effect(() => live.follow({ senders: true }, ({ senders }) => senders.length && heard()));

  /** A token of the device for a day, as Azure's SDKs make it. */
  async function sign(resource: string, key: string): Promise<string> {
    const bytes = Uint8Array.from(atob(key), (character) => character.charCodeAt(0));
    const secret = await crypto.subtle.importKey('raw', bytes, { name: 'HMAC', hash: 'SHA-256' }, false, ['sign']);
    const scope = encodeURIComponent(resource),
      expires = Math.floor((Date.now() + DAY) / SECOND);
    const signature = new Uint8Array(
      await crypto.subtle.sign('HMAC', secret, new TextEncoder().encode(`${scope}\n${expires}`)),
    );
    return `SharedAccessSignature sr=${scope}&sig=${encodeURIComponent(btoa(String.fromCharCode(...signature)))}&se=${expires}`;
  }

  async function make() {
    try {
      made = (await hub.devices.createDevice({ id: FIRST })).id;
    } catch (error) {
      failure = reason(error);
    }
  }
</script>

<section>
  {#if id}
    {#if line.value}
      <h2>Paste this into a terminal to send a reading from {id}.</h2>
      <Paste text={line.value} />
      <p class="mid">
        <code>ca.pem</code> is the authority that signed this hub's certificate. <code>drover dev</code> creates one and prints
        its path. The token in this command is valid for a day.
      </p>
    {:else}
      <p class="mid">
        Connect {id} with its connection string: <code>drover devices connection-string {shell(id)}</code>
      </p>
      {#if session.deviceKeys && !made && !isAsked}<p>
          <button type="button" class="btn" onclick={() => (isAsked = true)}>Show how to send a reading</button>
        </p>{/if}
    {/if}
    <p class="row wait" role="status"><span class="on"></span> Waiting for the first message</p>
  {:else}
    <h2>No devices yet.</h2>
    {#if line.value}
      <p>Paste this into a terminal to create {FIRST} and send a reading.</p>
      <Paste text={line.value} />
      <p class="mid">
        <code>ca.pem</code> is the authority that signed this hub's certificate. If <code>drover</code> is not set up for
        this hub, add the device here.
      </p>
    {/if}
    <p class="row">
      <Act needs="registry-write" press={make} go>Add the first device</Act><a
        class="btn"
        href="/devices?new=1&type=generic">Connect a device that you have</a
      >
    </p>
    {#if failure}<p role="alert">{failure}</p>{/if}
  {/if}
</section>

<style>
  section {
    display: grid;
    gap: 12px;
    max-width: 900px;
    margin-top: 24px;
  }
  .row {
    flex-wrap: wrap;
  }
  .wait {
    margin-top: 12px;
    font-weight: 500;
  }
</style>
