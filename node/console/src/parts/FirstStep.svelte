<!-- The page of an empty hub: it adds a device, and shows its password and its topic. The first reading appears by itself. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { hub, reason } from '../lib/hub.svelte';
  import { live } from '../lib/live.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { addressOf, GENERIC, loginAt } from '../lib/setup';
  import { SECOND } from '../lib/time.svelte';
  import Act from './Act.svelte';
  import Paste from './Paste.svelte';
  import Problem from './Problem.svelte';
  import Refusals from './Refusals.svelte';
  import Settings from './Settings.svelte';

  /** `devices`: how many the hub has. None of them has sent anything. */
  let { devices, heard }: { devices: number; heard: () => void } = $props();
  const PAUSE = 5 * SECOND;
  let id = $state(untrack(() => `sensor-${devices + 1}`));
  let made = $state.raw<{ id: string; secret: string }>();
  let failure = $state('');
  let checks = $state(0);
  const names = loaded((signal) => hub.cluster.getHub({}, { signal }));

  // The first message changes the whole page, so it must not be missed.
  $effect(() => live.follow({ senders: true }, ({ senders }) => senders.length && heard()));
  // The stream does not carry refusals.
  $effect(() => {
    if (!made) return;
    const timer = setInterval(() => document.hidden || checks++, PAUSE);
    return () => clearInterval(timer);
  });

  async function add() {
    try {
      const device = await hub.devices.createDevice({
        id: id.trim(),
        authentication: { kind: { case: 'password', value: {} } },
        tags: JSON.stringify({ deviceType: 'generic' }),
      });
      const kind = device.authentication?.kind;
      made = { id: device.id, secret: kind?.case === 'password' ? kind.value.secret : '' };
    } catch (error) {
      failure = reason(error);
    }
  }
</script>

<section aria-labelledby="first-step">
  <h2 id="first-step">Connect a device</h2>
  <Problem error={names.error} again={() => names.again()} />
  {#if made && names.value}
    {@const login = loginAt(names.value, made.id, made.secret)}
    <p>{GENERIC.advice}</p>
    <Settings settings={[...addressOf(names.value), ...GENERIC.settings(login)]} />
    <p class="note"><b>Copy the password now.</b> The hub keeps only its hash.</p>
    <p>To try it without a device, paste this into a terminal:</p>
    <Paste text={GENERIC.paste(login)} />
    <p class="mid">
      {#if !login.isPlain}<code>ca.pem</code> is the authority that signed this hub's certificate.{/if}
      {#if login.host === 'localhost'}A device on another machine needs the address of this one, in place of localhost.
        <code>drover dev</code> accepts it only with <code>--network</code>.{/if}
    </p>
    <Refusals device={made.id} version={checks} />
    <p class="row wait" role="status"><span class="on"></span> Waiting for the first message</p>
  {:else if session.isViewer}
    <p class="mid">An engineer or an administrator can add devices.</p>
  {:else}
    <p class="mid">Choose an id. You get a password and a topic, which work with any MQTT client.</p>
    <div class="row add">
      <label class="field">Device id <input class="mono" bind:value={id} maxlength="128" spellcheck="false" /></label>
      <Act needs="registry-write" press={add} off={id.trim() ? '' : 'Enter an id first.'} go>Add device</Act>
      {#if session.may('registry-write')}<a class="btn bare" href="/devices?new=1">Another kind of device</a>{/if}
    </div>
    {#if failure}<p class="note" role="alert">{failure}</p>{/if}
  {/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 12px;
    max-width: 900px;
    margin-top: 24px;
  }
  h2 {
    font-size: 17px;
  }
  .add {
    flex-wrap: wrap;
    align-items: end;
  }
  .wait {
    font-weight: 500;
  }
</style>
