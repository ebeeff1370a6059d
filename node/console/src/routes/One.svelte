<!-- One route: its state, its dead letters and its form. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';

  import { ABSENT, codeOf, hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { count, counted, short, verb } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Head from '../parts/Head.svelte';
  import Paste from '../parts/Paste.svelte';
  import Problem from '../parts/Problem.svelte';
  import DeadLetters from './DeadLetters.svelte';
  import Form from './Form.svelte';
  import {
    address,
    isBuiltIn,
    KIND,
    lagOf,
    receiver,
    refresh,
    routeOf,
    shardsOf,
    stateOf,
    summary,
    type Members,
  } from './routes.svelte';

  /** `name` is empty for a new one. */
  let { name }: { name: string } = $props();
  const SHARDS_SHOWN = 8;
  const found = loaded((signal) =>
    name ? hub.definitions.getDefinition({ kind: KIND, name }, { signal }).then(routeOf) : undefined,
  );
  const shards = loaded((signal) => found.value && shardsOf(found.value, signal));
  refresh(shards);
  const now = $derived(shards.value && summary(shards.value));
  const stuck = $derived((shards.value ?? []).filter(({ problem }) => problem));
  const isDisabled = $derived(found.value?.members.enabled === false);
  let isDeleting = $state(false),
    error = $state.raw<unknown>();

  const answer = $derived.by(() => {
    if (!name) return undefined;
    if (codeOf(found.error) === Code.NotFound) return `There is no route ${short(name, 64)}.`;
    if (!found.value || !(now || shards.error)) return found.error ? 'The route could not be loaded.' : '';
    const state = stateOf(found.value.members, now).toLowerCase() || 'in an unknown state';
    const letters = now?.deadLetters
      ? ` ${counted(now.deadLetters, 'event')} ${verb(now.deadLetters, 'was', 'were')} rejected.`
      : '';
    return `${name} is ${state}.${letters}`;
  });
  const attempt = (act: () => Promise<void>) => async () => (error = await act().catch((failure: unknown) => failure));

  async function save(as: string, members: Members, ifMatch = ABSENT) {
    const saved = await hub.definitions.putDefinition({
      kind: KIND,
      name: as,
      document: JSON.stringify(members),
      ifMatch,
    });
    if (name) found.value = routeOf(saved);
    else route.go(address(as));
  }
  const toggle = attempt(
    async () => found.value && save(name, { ...found.value.members, enabled: isDisabled }, found.value.etag),
  );
  const remove = attempt(async () => {
    await hub.definitions.deleteDefinition({ kind: KIND, name, ifMatch: found.value?.etag });
    route.go('/routes');
  });
</script>

<Head name={name || 'New route'} {answer}>
  {#snippet detail()}
    {#if found.value}
      {@const { members } = found.value}
      It sends {members.source ?? 'telemetry'} to <span class="mono">{receiver(members)}</span>.
      {#if now && !isBuiltIn(members)}{now.lag
          ? `It has ${counted(now.lag, 'entry', 'entries')} of the streams left to read.`
          : 'It is up to date.'}{/if}
    {:else if !name}A route sends telemetry or events to another system, at least once.{/if}
  {/snippet}
  {#snippet actions()}
    {#if found.value}
      <a class="btn bare" href="/versions/route/{encodeURIComponent(name)}">Versions</a>
      <Paste line label="Copy as command" text="drover routes get {name}" />
      <Act needs="cluster-admin" press={isDeleting ? remove : () => (isDeleting = true)}
        >{isDeleting ? 'Confirm deletion' : 'Delete'}</Act
      >
      <Act needs="cluster-admin" press={toggle}>{isDisabled ? 'Enable' : 'Disable'}</Act>
    {/if}
  {/snippet}
</Head>
<Problem
  error={error ?? (codeOf(found.error) === Code.NotFound ? undefined : (found.error ?? shards.error))}
  again={() => ((error = undefined), found.again())}
/>
{#if now?.missed || now?.warning}<p class="note" role="status">
    {#if now.missed}It has missed {counted(now.missed, 'entry', 'entries')} of the streams.{/if}
    {#if now.warning}Warning: {now.warning}.{/if}
  </p>{/if}
{#if isDeleting}<p class="note" role="status">
    The route stops sending. You can undelete it under <a href="/deleted">Deleted</a>, by default for seven days.
  </p>{/if}
<div class="split">
  {#if stuck.length || now?.deadLetters}
    <div class="state">
      {#if stuck.length}
        <section>
          <h2>Errors in {counted(stuck.length, 'shard')}</h2>
          <table>
            <thead><tr><th class="num">Shard</th><th class="num">Lag</th><th>Since</th><th>Error</th></tr></thead>
            <tbody
              >{#each stuck.slice(0, SHARDS_SHOWN) as shard (shard.shard)}
                {@const since = ms(shard.problemSince)}
                <tr
                  ><td class="num">{shard.shard}</td><td class="num">{count(lagOf(shard))}</td><td class="mid"
                    >{since ? time(since) : ''}</td
                  ><td class="text">{short(shard.problem, 300)}</td></tr
                >
              {/each}</tbody
            >
          </table>
          {#if stuck.length > SHARDS_SHOWN}<p class="dim">The first {SHARDS_SHOWN} are shown.</p>{/if}
        </section>
      {/if}
      {#if now?.deadLetters}<DeadLetters {name} total={now.deadLetters} />{/if}
    </div>
  {/if}
  {#if found.value?.members.contact}
    <p class="note">This route is a contact. Edit it under <a href="/notifications">Notifications</a>.</p>
  {:else if !name || found.value}
    <Form stored={found.value} {save} />
  {/if}
</div>

<style>
  .split {
    display: flex;
    flex-flow: row wrap;
    align-items: flex-start;
    gap: 24px 40px;
    margin-top: 12px;
  }
  .state {
    flex: 1 1 420px;
    min-width: 0;
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 24px;
  }
  .state :global(.text) {
    width: 100%;
    padding-block: 6px;
    white-space: normal;
    overflow-wrap: anywhere;
  }
  .note a {
    text-decoration: underline;
  }
</style>
