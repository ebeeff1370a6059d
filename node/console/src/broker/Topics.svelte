<!-- The tree of topics: those with a retained message, and those that had a message lately. The hub keeps no list of topics. -->
<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity';

  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { branches, fact, matches, payload } from '../lib/publication';
  import { route } from '../lib/route.svelte';
  import { Streams } from '../lib/streams.svelte';
  import { body, bytes, counted, short } from '../lib/text';
  import { clock, MINUTE, ms, SECOND } from '../lib/time.svelte';
  import Age from '../parts/Age.svelte';
  import Problem from '../parts/Problem.svelte';

  /** The retained message of a topic, or else its latest. */
  interface Value {
    text: string;
    stored?: { key: string; at: number };
  }

  let { version }: { version: number } = $props();
  const RETAINED_MAX = 1_000,
    CALLS_MAX = 8,
    PAYLOAD_MAX = 200,
    RECENT = 5 * MINUTE,
    RECENT_MAX = 300,
    OPEN_MAX = 30,
    INDENT_MAX = 8;
  /** Branches that are not as they were at first. */
  const toggled = new SvelteSet<string>();
  const filter = $derived(route.get('filter') || '#');

  async function retained(signal: AbortSignal): Promise<{ values: [string, Value][]; isWhole: boolean }> {
    const values: [string, Value][] = [];
    let pageToken = '',
      calls = 0;
    do {
      const page = await hub.mqtt.listRetained(
        { filter, pageSize: RETAINED_MAX - values.length, pageToken, payloadBytesMax: PAYLOAD_MAX },
        { signal },
      );
      for (const { topic, payload: cut, payloadBytes } of page.messages)
        values.push([topic, { text: `${payloadBytes > cut.length ? `${bytes(payloadBytes)}: ` : ''}${body(cut)}` }]);
      pageToken = page.nextPageToken;
    } while (pageToken && values.length < RETAINED_MAX && ++calls < CALLS_MAX);
    return { values, isWhole: !pageToken };
  }
  const found = loaded(async (signal) => {
    void version;
    const wanted = filter,
      reading = {
        sources: ['telemetry', 'publications'],
        from: clock.read() - RECENT,
        until: Infinity,
        limit: RECENT_MAX,
        patience: 3 * SECOND,
      };
    const [kept, recent] = await Promise.all([retained(signal), new Streams().read(reading, signal)]);
    const latest = recent.messages.flatMap((message): [string, Value][] => {
      const topic = fact(message, 'topic');
      if (topic === undefined || fact(message, 'withheld') || !matches(wanted, topic)) return [];
      return [
        [
          topic,
          {
            text: short(payload(message), PAYLOAD_MAX),
            stored: { key: `${message.shard}:${message.offset}`, at: ms(message.enqueued) ?? 0 },
          },
        ],
      ];
    });
    return { values: new Map([...latest, ...kept.values]), isWhole: kept.isWhole, isRecentWhole: recent.isWhole };
  });
  const topics = $derived([...(found.value?.values.keys() ?? [])]);
  const isOpen = (topic: string) => toggled.has(topic) !== topics.length <= OPEN_MAX;
</script>

<section aria-labelledby="topics">
  <h2 id="topics">Topics</h2>
  <input
    class="input mono"
    aria-label="Topic filter"
    placeholder="A filter, such as tele/+/SENSOR"
    spellcheck="false"
    value={route.get('filter')}
    onchange={(event) => route.set({ filter: event.currentTarget.value.trim() }, true)}
  />
  <Problem error={found.error} />
  {#if found.value}
    <ul>
      {#each branches(topics, isOpen) as { topic, level, depth, below } (topic)}
        {@const value = found.value.values.get(topic)}
        <li class="row" style:padding-left="{Math.min(depth, INDENT_MAX) * 14}px">
          {#if below}<button
              type="button"
              class="level mono cut"
              title={short(topic)}
              aria-expanded={isOpen(topic)}
              onclick={() => toggled.delete(topic) || toggled.add(topic)}>{short(level, 80)}/</button
            >
          {:else}<span class="level mono cut" title={short(topic)}>{short(level, 80)}</span>{/if}
          <span class="grow cut mono mid" title={value?.text}>{value?.text}</span>
          {#if value?.stored}<a class="dim" href="/messages/{value.stored.key}"><Age at={value.stored.at} ago /></a>
          {:else}<span class="dim">{value ? 'retained' : counted(below, 'topic')}</span>{/if}
        </li>
      {/each}
    </ul>
    <p class="dim">
      {topics.length ? counted(topics.length, 'topic') : 'No topic'} with a retained message, or a message in the last five
      minutes.
      {#if !found.value.isWhole}More are retained: narrow the filter.{/if}
      {#if !found.value.isRecentWhole}Only the first messages of these minutes were read.{/if}
    </p>
  {/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 8px;
  }
  /* The height cuts a row in half, which shows that more follow. */
  ul {
    max-height: 492px;
    overflow: auto;
  }
  li {
    min-height: 28px;
    gap: 12px;
    border-top: 1px solid var(--line);
  }
  li:hover {
    background: var(--sunk);
  }
  li > .dim {
    flex: none;
    font-size: 12px;
    line-height: 24px;
  }
  .level {
    flex: none;
    max-width: 50%;
    padding: 0 0 0 14px;
    line-height: 26px;
  }
  button {
    position: relative;
    border: 0;
    background: none;
    color: var(--accent);
    cursor: pointer;
  }
  button::before {
    content: '';
    position: absolute;
    left: 2px;
    top: 9px;
    width: 7px;
    height: 8px;
    background: currentColor;
    clip-path: polygon(0 0, 100% 50%, 0 100%);
  }
  button[aria-expanded='true']::before {
    rotate: 90deg;
  }
</style>
