<!-- What devices send, live, or from the chosen time; and one message by itself. -->
<script lang="ts">
  import { entry, type Entry } from '../lib/events';
  import { live } from '../lib/live.svelte';
  import { loaded, loading } from '../lib/loaded.svelte';
  import { keys } from '../lib/keys.svelte';
  import { route } from '../lib/route.svelte';
  import { Streams } from '../lib/streams.svelte';
  import { count, counted } from '../lib/text';
  import { clock, MINUTE, range, SECOND, time } from '../lib/time.svelte';
  import Head from '../parts/Head.svelte';
  import MessageRow from '../parts/MessageRow.svelte';
  import OneMessage from '../parts/OneMessage.svelte';
  import Problem from '../parts/Problem.svelte';
  import Refusals from '../parts/Refusals.svelte';

  const SHOWN = 300,
    BEFORE = 2 * MINUTE,
    WINDOW = 10 * SECOND;
  const place = $derived(/^(\d+):(\d+)$/.exec(route.parts[1] ?? ''));
  const device = $derived(route.get('device').trim());
  let isPaused = $state(false);
  let list = $state<HTMLElement>();
  let since = $state(clock.read());
  let waiting = $state.raw<Entry[]>([]);
  let fresh = $state.raw<Entry[]>([]);
  let missed = $state(0);
  let arrivals = $state.raw<{ at: number; n: number }[]>([]);

  // Live: the last two minutes, then what comes. In the past: what came before the chosen time.
  const before = loaded(async (signal) => {
    if (place) return [];
    const until = range.isLive ? clock.read() : range.end,
      from = until - Math.min(range.span, BEFORE);
    const { messages } = await new Streams().read(
      { sources: ['telemetry'], from, until, limit: SHOWN, patience: 3 * SECOND },
      signal,
    );
    return messages.map(entry);
  });
  const matches = ({ message }: Entry) =>
    !device || (device.endsWith('*') ? message.deviceId.startsWith(device.slice(0, -1)) : message.deviceId === device);
  const items = $derived.by(() => {
    const known = new Set<string>();
    const all = [...(range.isLive ? fresh : []), ...(before.value ?? [])].filter(
      (item) => matches(item) && !known.has(item.key) && known.add(item.key),
    );
    return all.sort((a, b) => b.at - a.at).slice(0, SHOWN);
  });

  $effect(() => {
    if (place || !range.isLive) return;
    [fresh, waiting, arrivals, since] = [[], [], [], clock.read()];
    return live.follow({ messages: [{ deviceId: device }] }, (news) => {
      const now = clock.read(),
        come = news.messages.map(entry).reverse(),
        lost = Number(news.missed);
      arrivals = [...arrivals.filter(({ at }) => at > now - WINDOW), { at: now, n: come.length + lost }];
      missed += lost;
      waiting = [...come, ...waiting].slice(0, SHOWN);
      // Rows never move under the pointer or the focus.
      if (!list?.matches(':hover, :focus-within')) show();
    });
  });
  function pause() {
    isPaused = !isPaused;
    show();
  }
  function show() {
    if (isPaused || !waiting.length) return;
    fresh = [...waiting, ...fresh].slice(0, SHOWN);
    waiting = [];
  }
  $effect(() => keys.add({ key: 'p', does: 'pause the list', press: pause }));

  const rate = $derived(
    arrivals.filter(({ at }) => at > clock.now - WINDOW).reduce((sum, { n }) => sum + n, 0) /
      (Math.max(SECOND, Math.min(WINDOW, clock.now - since)) / SECOND),
  );
  const from = $derived(device ? `from ${device}` : 'from all devices');
  const answer = $derived.by(() => {
    if (!before.value && !fresh.length) return before.error ? 'The messages could not be loaded.' : '';
    if (loading.isOn && !items.length) return '';
    if (!range.isLive)
      return items.length
        ? `${counted(items.length, 'message')} ${from} arrived before ${time(range.end)}.`
        : `No message ${from} arrived in the two minutes before ${time(range.end)}.`;
    if (!rate)
      return items[0]
        ? `The last message${device && ` ${from}`} arrived at ${time(items[0].at, 'exact')}.`
        : 'No recent messages.';
    return `${rate < 10 ? rate.toFixed(1) : count(Math.round(rate))} messages per second ${from}.`;
  });
</script>

{#if place}
  {#key place[0]}<OneMessage shard={Number(place[1])} offset={BigInt(place[2] ?? 0)} />{/key}
{:else}
  <Head {answer}>
    {#snippet detail()}{missed
        ? `${count(missed)} messages are not shown. To read all of them, run drover messages read.`
        : 'Select a timestamp to trace a message. Filter by device to see its refused connections.'}{/snippet}
    {#snippet actions()}{#if range.isLive}<button type="button" class="btn" aria-pressed={isPaused} onclick={pause}
          >{isPaused ? `Resume${waiting.length ? `, ${waiting.length} new` : ''}` : 'Pause'}</button
        >{/if}{/snippet}
  </Head>
  <label class="search"
    ><span class="hide">Device</span><input
      class="input mono"
      value={route.get('device')}
      onchange={(event) => route.set({ device: event.currentTarget.value.trim() }, true)}
      spellcheck="false"
      placeholder="Filter by device id or prefix*"
    /></label
  >
  <Problem error={before.error} again={() => before.again()} />
  {#if device && !device.endsWith('*')}{#key device}<Refusals {device} />{/key}{/if}
  <section aria-label="Messages" bind:this={list} onpointerleave={show}>
    {#each items as item (item.key)}<MessageRow {item} named />{/each}
  </section>
{/if}

<style>
  .search {
    display: block;
    max-width: 420px;
    margin-bottom: 12px;
  }
</style>
