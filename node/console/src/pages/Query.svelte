<!-- Asks which devices match a statement, once or live. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import type { WatchQueryResponse } from '../gen/drover/admin/v1/queries_pb';
  import { hub, reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { live } from '../lib/live.svelte';
  import { atOption, shell } from '../lib/query';
  import { device, route } from '../lib/route.svelte';
  import { capital, count, counted, display, short } from '../lib/text';
  import { range, time } from '../lib/time.svelte';
  import type { Document, Json } from '../lib/twin';
  import Editor from '../parts/Editor.svelte';
  import Head from '../parts/Head.svelte';
  import Paste from '../parts/Paste.svelte';

  const EXAMPLE = 'SELECT deviceId, connectionState, lastActivityTime, tags FROM devices';
  const PAGE = 200,
    FACTS = [
      'deviceId',
      'connectionState',
      'lastActivityTime',
      'status',
      'cloudToDeviceMessageCount',
      'tags',
      'properties.desired',
      'properties.reported',
    ];
  let text = $state('');
  const isLive = $derived(route.get('live') === '1' && range.isLive);
  const query = $derived(route.get('q') || EXAMPLE);
  let running = new AbortController();
  let rows = $state.raw<{ key: string; row: Document }[]>([]);
  let columns = $state.raw<string[]>([]);
  let answer = $state('');
  let failure = $state('');
  let next = $state('');
  let news = $state('');

  // The names in use, for completion: a few twins are enough to know them.
  const names = loaded(async (signal) => {
    const { rows } = await hub.queries.queryDevices({ query: 'SELECT * FROM devices', pageSize: 20 }, { signal });
    const found = new Set(FACTS);
    const visit = (value: Json | undefined, path: string, depth: number) => {
      if (typeof value !== 'object' || value === null || Array.isArray(value)) return void found.add(path);
      if (depth < 5)
        for (const [key, member] of Object.entries(value))
          if (!key.startsWith('$')) visit(member, `${path}.${/^[\w-]+$/.test(key) ? key : `[[${key}]]`}`, depth + 1);
    };
    for (const { tags, properties } of rows.map((row) => JSON.parse(row) as Document)) {
      visit(tags, 'tags', 0);
      visit(properties, 'properties', 0);
    }
    return [...found].sort();
  });

  function ask() {
    if (text.trim() !== query) route.set({ q: text.trim() }, true);
    else if (!isLive) void run();
  }
  async function run(pageToken = '') {
    running.abort();
    const begun = performance.now(),
      { signal } = (running = new AbortController());
    try {
      const page = await hub.queries.queryDevices(
        { query, pageSize: PAGE, pageToken, time: range.moment, assets: true },
        { signal },
      );
      const found = page.rows.map((row, i) => ({ key: `${pageToken}/${i}`, row: JSON.parse(row) as Document }));
      rows = pageToken ? [...rows, ...found] : found;
      columns = page.columns.length ? page.columns : [...new Set(rows.flatMap(({ row }) => Object.keys(row)))];
      next = page.nextPageToken;
      const took = Math.max(1, Math.round(performance.now() - begun)),
        more = next ? 'The first ' : '';
      answer = `${more}${counted(rows.length, 'row')} in ${took} ms${page.indexed ? ', using the index' : `, ${counted(Number(page.scanned), 'device')} scanned`}.`;
      failure = '';
      news = range.at
        ? `Devices as of ${time(range.at, 'exact')}.${page.incomplete ? ` For ${count(page.incomplete)} of them, some values are no longer retained.` : ''}`
        : '';
    } catch (error) {
      if (!signal.aborted) [rows, failure, answer] = [[], reason(error), 'The query failed.'];
    }
  }

  /** Each device enters once, and leaves once. */
  function take(matching: Map<string, Document>, { change }: WatchQueryResponse) {
    if (change.case === 'entered' && change.value.device) {
      const { deviceId, moduleId } = change.value.device;
      matching.set(`${deviceId}/${moduleId}`, JSON.parse(change.value.row) as Document);
      news = `${deviceId} matches now.`;
    } else if (change.case === 'left') {
      matching.delete(`${change.value.deviceId}/${change.value.moduleId}`);
      news = `${change.value.deviceId} no longer matches.`;
    } else news = '';
  }
  function follow() {
    let matching = new Map<string, Document>(),
      stream = 0;
    [rows, next, failure, answer, news] = [[], '', '', 'Searching…', ''];
    return live.follow({ query }, ({ matches, queryProblem }) => {
      // A new stream names all devices again.
      if (stream !== live.began) [matching, stream] = [new Map(), live.began];
      if (queryProblem) [failure, answer] = [`${capital(queryProblem)}.`, 'This query cannot run live.'];
      if (queryProblem || !matches.length) return;
      for (const change of matches) take(matching, change);
      rows = [...matching]
        .slice(-PAGE)
        .reverse()
        .map(([key, row]) => ({ key, row }));
      columns = [...new Set(rows.flatMap(({ row }) => Object.keys(row)))];
      [failure, answer] = [
        '',
        `${counted(matching.size, 'device')} ${matching.size === 1 ? 'matches' : 'match'} now.${matching.size > PAGE ? ` The newest ${PAGE} are shown.` : ''}`,
      ];
    });
  }
  $effect(() => {
    text = query;
  });
  $effect(() => {
    (void query, void range.at);
    if (isLive) return untrack(follow);
    untrack(() => void run());
    return () => running.abort();
  });

  const cell = (value: Json | undefined) => short(display(value));
</script>

<Head {answer}>
  {#snippet detail()}{news || 'A query sees every change that was acknowledged before it began.'}{/snippet}
  {#snippet actions()}
    {#if range.isLive}<button
        type="button"
        class="btn"
        aria-pressed={isLive}
        onclick={() => route.set({ q: text.trim(), live: isLive ? '' : '1' })}
        >{isLive ? 'Stop following' : 'Follow live'}</button
      >{/if}
    <button type="button" class="btn go" onclick={ask}>Run</button>
  {/snippet}
</Head>
<Editor bind:text language="query" label="Query" names={names.value ?? FACTS} run={ask} />
<p class="row hint">
  <span class="grow dim">Ctrl Enter runs the query. Names are completed as you type.</span><Paste
    line
    label="Copy as command"
    text="drover query {shell(text.trim())}{isLive ? ' --watch' : atOption(range.at)}"
  />
</p>
{#if failure}<p class="note" role="alert">{failure}</p>{/if}
{#if rows.length}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
  <div class="scroll" tabindex="0" role="region" aria-label="Rows">
    <table>
      <thead
        ><tr
          >{#each columns as column (column)}<th>{column}</th>{/each}</tr
        ></thead
      >
      <tbody>
        {#each rows as { key, row } (key)}
          <tr
            >{#each columns as column (column)}<td class="mono" class:figure={typeof row[column] === 'number'}
                >{#if column === 'deviceId'}<a href={device(display(row[column]))}>{cell(row[column])}</a>{:else}{cell(
                    row[column],
                  )}{/if}</td
              >{/each}</tr
          >
        {/each}
      </tbody>
    </table>
  </div>
  {#if next}<p><button type="button" class="btn" onclick={() => run(next)}>More rows</button></p>{/if}
{/if}

<style>
  .hint {
    min-height: 36px;
    font-size: 12px;
  }
  td {
    max-width: 420px;
    overflow: hidden;
    text-overflow: ellipsis;
  }
  td a {
    text-decoration: underline;
    text-decoration-color: var(--edge);
    text-underline-offset: 3px;
  }
  p:last-child {
    margin-top: 12px;
  }
</style>
