<!-- The MQTT broker: its topics, what it has refused and why, and the back ends that use it. -->
<script lang="ts">
  import Denials from '../broker/Denials.svelte';
  import Topics from '../broker/Topics.svelte';
  import Users from '../broker/Users.svelte';
  import type { MqttSession } from '../gen/drover/admin/v1/mqtt_pb';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { count, counted, short, verb } from '../lib/text';
  import { clock, HOUR, ms, time } from '../lib/time.svelte';
  import Age from '../parts/Age.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const SESSIONS_MAX = 200,
    CALLS_MAX = 8;
  let version = $state(0);
  const denials = loaded((signal) => (void version, hub.mqtt.listDenials({}, { signal })));
  const sessions = loaded(async (signal) => {
    void version;
    const all: MqttSession[] = [];
    let pageToken = '',
      calls = 0;
    do {
      const page = await hub.mqtt.listMqttSessions({ pageSize: SESSIONS_MAX - all.length, pageToken }, { signal });
      all.push(...page.sessions);
      pageToken = page.nextPageToken;
    } while (pageToken && all.length < SESSIONS_MAX && ++calls < CALLS_MAX);
    return {
      all: all.sort((a, b) => a.user.localeCompare(b.user) || a.clientId.localeCompare(b.clientId)),
      isWhole: !pageToken,
    };
  });
  const error = $derived(sessions.error ?? denials.error);
  const answer = $derived.by(() => {
    if (!sessions.value || !denials.value) return error ? 'The broker could not be loaded.' : '';
    const connected = sessions.value.all.filter(({ connected }) => connected).length;
    const refused = new Set(
      denials.value.denials
        .filter(({ last }) => (ms(last) ?? 0) > clock.now - HOUR)
        .map(({ deviceId, user, address }) => (deviceId || user ? `${deviceId}/${user}` : address)),
    ).size;
    const backEnds = sessions.value.isWhole
      ? connected
        ? counted(connected, 'back end')
        : 'No back end'
      : `At least ${counted(connected, 'back end')}`;
    return `${backEnds} ${verb(connected || 1, 'is', 'are')} connected. ${refused ? counted(refused, 'client') : 'No client'} ${verb(refused || 1, 'was', 'were')} denied in the last hour.`;
  });
</script>

<Head {answer}>
  {#snippet detail()}Devices use the topics of their types. Back ends, such as Node-RED, use those of their users.{#if sessions.at}{' '}Updated
      <Age at={sessions.at} ago />.{/if}{/snippet}
  {#snippet actions()}<button type="button" class="btn" onclick={() => version++}>Refresh</button>{/snippet}
</Head>
<Problem {error} again={() => version++} />
<div class="two">
  <Topics {version} />
  <Denials found={denials.value} />
</div>

<section aria-labelledby="sessions">
  <h2 id="sessions">Sessions of back ends</h2>
  {#if sessions.value?.all.length}
    <!-- It scrolls, so the keyboard must reach it. -->
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
    <div class="scroll" tabindex="0">
      <table>
        <thead
          ><tr
            ><th>User</th><th>Client id</th><th>Connection</th><th>Since</th><th
              class="num"
              title="Items in its streams after its checkpoint, whether or not its filters match them">Lag</th
            ><th class="num">Expires</th></tr
          ></thead
        >
        <tbody
          >{#each sessions.value.all as one, i (i)}
            <tr>
              <td>{one.user}</td><td class="mono">{short(one.clientId, 64)}</td>
              <td
                ><span class={one.connected ? 'on' : 'off'}></span>
                {one.connected ? `connected to node ${one.connectedNode.split('.')[0]}` : 'not connected'}</td
              >
              <td class="mid">{one.since ? time(ms(one.since) ?? 0) : ''}</td>
              <td class="num"
                >{one.lag ? count(one.lag) : ''}{one.missed
                  ? ` (retention has removed ${count(one.missed)} more)`
                  : ''}</td
              >
              <td class="num mid">{one.expires ? time(ms(one.expires) ?? 0) : ''}</td>
            </tr>
          {/each}</tbody
        >
      </table>
    </div>
  {:else if sessions.value?.isWhole}<p class="mid">No back end is connected, and none has a stored session.</p>{/if}
  {#if sessions.value?.isWhole === false}<p class="dim">
      These are the first {count(sessions.value.all.length)}. <code>drover mqtt sessions</code> lists all.
    </p>{/if}
</section>
{#if session.may('cluster-admin')}<Users {version} changed={() => version++} />{/if}

<style>
  .two {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 420px), 1fr));
    gap: 28px 40px;
    align-items: start;
  }
  section {
    margin-top: 28px;
  }
  h2 {
    margin-bottom: 4px;
  }
</style>
