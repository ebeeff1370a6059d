<!-- Which contacts were told of an alarm and when, and which messages are still pending. -->
<script lang="ts">
  import { alarm as read, type Alarm } from '../lib/alarm';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { counted } from '../lib/text';
  import { range, time } from '../lib/time.svelte';

  let { alarm }: { alarm: Alarm } = $props();
  const WORDS: Record<string, string> = { unacknowledged: 'not acknowledged in time' };
  // In a scope, the messages about an alarm's group come only with the alarms of its device.
  const ofDevice = loaded((signal) =>
    session.scope && range.isLive && !alarm.cleared && !alarm.told.length
      ? hub.alarms.listAlarms({ deviceId: alarm.deviceId, moduleId: alarm.moduleId }, { signal })
      : undefined,
  );
  const told = $derived(
    alarm.told.length
      ? alarm.told
      : (ofDevice.value?.alarms.map(read).find(({ key, raised }) => key === alarm.key && raised === alarm.raised)
          ?.told ?? []),
  );
</script>

{#if told.length || alarm.pending.length}
  <h3>Who was told</h3>
  <ol aria-label="Who was told">
    {#each told as { contact, news, among, time: at }, i (i)}
      <li>
        <span
          >{contact}
          <span class="mid">{WORDS[news] ?? news}{among > 1 ? `, with ${counted(among - 1, 'other alarm')}` : ''}</span
          ></span
        ><time>{time(at ?? 0, 'exact')}</time>
      </li>
    {/each}
    {#each alarm.pending as contact (contact)}<li><span>{contact} <span class="mid">pending</span></span></li>{/each}
  </ol>
{/if}

<style>
  h3 {
    font-size: 13px;
    font-weight: 600;
    margin: 18px 0 4px;
  }
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr) auto;
    gap: 6px;
    padding: 1px 0;
  }
  time {
    color: var(--ink3);
  }
</style>
