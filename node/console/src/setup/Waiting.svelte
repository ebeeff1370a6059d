<!-- The settings of a device that was just added. It shows the first messages, or why the hub refuses the device. -->
<script lang="ts">
  import type { Hub } from '../gen/drover/admin/v1/cluster_pb';
  import type { Message } from '../gen/drover/admin/v1/messages_pb';
  import type { DeviceType } from '../gen/drover/admin/v1/types_pb';
  import { entry } from '../lib/events';
  import { hub, NO_SECRETS } from '../lib/hub.svelte';
  import { live } from '../lib/live.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { fact } from '../lib/publication';
  import { device } from '../lib/route.svelte';
  import { addressOf, loginAt, type Setup } from '../lib/setup';
  import { list, short } from '../lib/text';
  import { SECOND } from '../lib/time.svelte';
  import Head from '../parts/Head.svelte';
  import MessageRow from '../parts/MessageRow.svelte';
  import Paste from '../parts/Paste.svelte';
  import Problem from '../parts/Problem.svelte';
  import Refusals from '../parts/Refusals.svelte';
  import Settings from '../parts/Settings.svelte';

  let {
    id,
    secret,
    setup,
    type,
    names,
    another,
  }: { id: string; secret: string; setup: Setup; type: DeviceType | undefined; names: Hub; another: () => void } =
    $props();
  const SHOWN = 5,
    PAUSE = 5 * SECOND;
  let fresh = $state.raw<Message[]>([]);
  let events = $state(0);
  let checks = $state(0);
  let isHeard = $state(false);
  const login = $derived(loginAt(names, id, secret));
  const identity = loaded(
    (signal) => (void events, void live.began, hub.devices.getDevice({ id }, { signal, headers: NO_SECRETS })),
  );
  // Messages from before the stream began do not come by it.
  const stored = loaded(
    (signal) => (void live.began, hub.messages.readHistory({ deviceId: id, pageSize: SHOWN }, { signal })),
  );
  const items = $derived.by(() => {
    // An earlier device with this id may have left messages.
    const own = [...(stored.value?.messages ?? []), ...fresh]
      .filter(({ generationId }) => generationId === identity.value?.generationId)
      .map(entry);
    return [...new Map(own.map((item) => [item.key, item])).values()].sort((a, b) => b.at - a.at).slice(0, SHOWN);
  });
  const answer = $derived.by(() => {
    const name = short(id, 60);
    if (isHeard) return `The first message from ${name} has arrived.`;
    if (items.length) return `${name} publishes on a topic that its type does not grant.`;
    return `${name} ${identity.value?.connected ? 'is connected' : 'was added'}. Waiting for its first message.`;
  });

  $effect(() =>
    live.follow({ messages: [{ deviceId: id }], devices: { deviceId: id } }, (news) => {
      if (news.messages.length) fresh = [...fresh, ...news.messages].slice(-SHOWN);
      if (news.events.length) events++;
    }),
  );
  $effect(() => {
    if (items.some(({ message }) => !fact(message, 'denied'))) isHeard = true;
  });
  // The stream does not carry refusals, and they are what a person needs most until the device is heard.
  $effect(() => {
    if (isHeard) return;
    const timer = setInterval(() => document.hidden || checks++, PAUSE);
    return () => clearInterval(timer);
  });
</script>

<Head name={id} {answer}>
  {#snippet detail()}{setup.advice}{/snippet}
  {#snippet actions()}<button type="button" class="btn" onclick={another}>Add another</button><a
      class="btn"
      class:go={isHeard}
      href={device(id)}>Open device</a
    >{/snippet}
</Head>
<section aria-label="Settings">
  <Settings settings={[...(setup.hasUrl ? [] : addressOf(names)), ...setup.settings(login)]} />
  {#if setup.credential === 'password' || setup.credential === 'token'}<p class="note">
      <b>Copy the {setup.credential} now.</b> The hub keeps only its hash.
    </p>{/if}
  {#if setup.paste}<Paste text={setup.paste(login)} />{/if}
  <p class="mid">
    {#if login.host === 'localhost'}A device on another machine needs the name or the address of this one, in the place
      of localhost. <code>drover dev</code> accepts it only with <code>--network</code>.{/if}
    With TLS, the device must trust the authority that signed this hub's certificate.
    {#if type && !setup.hasUrl}Its topics are <code
        >{list(
          type.topics.map((topic) => topic.replaceAll('{device}', () => id)),
          6,
        )}</code
      >.{/if}
  </p>
</section>
<section aria-label="First messages">
  <Problem error={identity.error ?? stored.error} />
  <div>
    <Refusals device={id} version={checks + items.length} />
    {#each items as item (item.key)}<MessageRow {item} />{/each}
  </div>
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 12px;
    max-width: 900px;
    margin-bottom: 20px;
    overflow-wrap: anywhere;
  }
</style>
