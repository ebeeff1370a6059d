<!-- The one ordered list of all that happened to a device, newest first, live. -->
<script lang="ts">
  import type { Message } from '../gen/drover/admin/v1/messages_pb';
  import type { Subject } from '../lib/device.svelte';
  import { entry, type Entry } from '../lib/events';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { count } from '../lib/text';
  import { clock, MINUTE, range, SECOND, stamp, time } from '../lib/time.svelte';
  import MessageRow from '../parts/MessageRow.svelte';
  import None from '../parts/None.svelte';
  import Problem from '../parts/Problem.svelte';
  import Refusals from '../parts/Refusals.svelte';

  let { subject, sources }: { subject: Subject; sources: string[] } = $props();
  const PAGE = 1_000,
    SHOWN = 200;
  let fresh = $state.raw<Entry[]>([]);
  const isTelemetry = $derived(sources.length === 1);

  /** The newest items before `until`. The hub reads forwards, so the time that is read grows until it has enough. */
  async function newest(
    until: number,
    earliest: number,
    signal: AbortSignal,
  ): Promise<{ items: Entry[]; from: number }> {
    const names = { deviceId: subject.id, moduleId: subject.module, sources, pageSize: PAGE };
    for (let length = MINUTE; ; length *= 6) {
      const from = Math.max(earliest, until - length);
      const request = { ...names, from: stamp(from), until: stamp(until) };
      const pages: Message[][] = [];
      for (let pageToken = ''; pages.length < 8;) {
        const page = await hub.messages.readHistory({ ...request, pageToken }, { signal });
        pages.push(page.messages);
        pageToken = page.nextPageToken;
        if (!pageToken) break;
      }
      const items = pages.flat();
      if (items.length >= SHOWN || from <= earliest) return { items: items.map(entry).reverse().slice(0, SHOWN), from };
    }
  }
  const asked = loaded((signal) => {
    const end = range.at || clock.read() + SECOND,
      { span } = range;
    fresh = [];
    return newest(end, end - span, signal);
  });
  const items = $derived.by(() => {
    const known = new Set<string>(),
      live = range.isLive ? [...fresh, ...(isTelemetry ? [] : [...(subject.log ?? [])].reverse())] : [];
    const all = [...live, ...(asked.value?.items ?? [])].filter(({ key }) => !known.has(key) && known.add(key));
    return all.sort((a, b) => b.at - a.at || Number(b.message.offset - a.message.offset)).slice(0, 2 * SHOWN);
  });

  $effect(() => {
    const take = (message: Message) => (fresh = [entry(message), ...fresh].slice(0, SHOWN));
    subject.onMessage.add(take);
    return () => subject.onMessage.delete(take);
  });
</script>

<Problem error={asked.error} />
<Refusals device={subject.id} module={subject.module} />
<div class="log">
  {#each items as item (item.key)}<MessageRow {item} />{/each}
  {#if asked.value}
    <p class="dim end">
      {#if !items.length}<None
          >{isTelemetry ? 'No messages' : 'No events'} between {time(range.start)} and {time(range.end)}. Choose a
          longer range above.</None
        >
      {:else}Showing {count(items.length)} since {time(items.at(-1)?.at ?? 0, 'exact')}. Move the time range to see
        earlier entries.{/if}
    </p>
  {/if}
</div>

<style>
  .log {
    margin-top: 12px;
  }
  .end {
    padding: 12px 0;
    border-top: 1px solid var(--line);
  }
</style>
