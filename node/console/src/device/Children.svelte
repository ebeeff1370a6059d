<!-- The devices that a gateway speaks for. Each has the same page as any device. -->
<script lang="ts">
  import { ask } from '../lib/ask';
  import { NEVER } from '../lib/fleet';
  import { live } from '../lib/live.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted, statement } from '../lib/query';
  import { device } from '../lib/route.svelte';
  import { display, short } from '../lib/text';
  import { range } from '../lib/time.svelte';
  import Age from '../parts/Age.svelte';
  import Problem from '../parts/Problem.svelte';

  interface Child {
    deviceId: string;
    connectionState?: string;
    lastActivityTime?: string;
    deviceType?: unknown;
  }

  let { id }: { id: string } = $props();
  const SHOWN = 100;
  const prefix = $derived(`${id}~`),
    where = $derived(`STARTS_WITH(deviceId, ${quoted(prefix)})`);
  const found = loaded(
    (signal) => (
      void live.began,
      ask<Child>(
        statement('deviceId, connectionState, lastActivityTime, tags.deviceType AS deviceType', where),
        signal,
        SHOWN,
      )
    ),
  );
  $effect(() =>
    live.follow(
      { devices: { deviceId: `${prefix}*` } },
      ({ events }) => events.some(({ deviceId }) => deviceId.startsWith(prefix)) && found.soon(),
    ),
  );
</script>

<Problem error={found.error} again={() => found.again()} />
{#if found.value?.rows.length || found.value?.nextPageToken}
  <div class="scroll">
    <table>
      <thead><tr><th>Child</th><th>Type</th><th>Connection</th><th class="num">Last seen</th></tr></thead>
      <tbody>
        {#each found.value.rows as { deviceId, connectionState, lastActivityTime, deviceType } (deviceId)}
          {@const isOn = connectionState === 'Connected'}
          <tr>
            <td><a class="mono" href={device(deviceId)}>{deviceId.slice(prefix.length)}</a></td>
            <td class="mid">{short(display(deviceType), 64)}</td>
            <td
              ><span class={isOn ? 'on' : 'off'}></span>
              {isOn ? 'connected' : connectionState ? 'not connected' : 'unknown'}</td
            >
            <td class="num"
              >{#if range.isLive}<Age
                  at={lastActivityTime && lastActivityTime !== NEVER ? Date.parse(lastActivityTime) : undefined}
                />{/if}</td
            >
          </tr>
        {/each}
      </tbody>
    </table>
  </div>
  <p>
    <a class="btn" href="/devices?q={encodeURIComponent(where)}"
      >{found.value.nextPageToken ? 'Show all children' : 'Show them with their readings'}</a
    >
  </p>
{:else if found.value}<p class="empty">No children. The hub creates a child when this gateway first names it.</p>{/if}

<style>
  p {
    margin-top: 16px;
  }
</style>
