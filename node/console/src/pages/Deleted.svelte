<!-- The deleted devices and routes that the hub still keeps, and the way back. -->
<script lang="ts">
  import { Code, createClient } from '@connectrpc/connect';
  import { SvelteMap, SvelteSet } from 'svelte/reactivity';

  import { Deletions, type DeletedDevice } from '../gen/drover/admin/v1/deletions_pb';
  import { transport } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { definitions } from '../lib/rules.svelte';
  import { session } from '../lib/session.svelte';
  import { capital, count, counted, short, verb } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';
  import { receiver, routeOf } from '../routes/routes.svelte';

  const ROWS = 500,
    LOADED_MAX = 20_000,
    AT_ONCE = 100;
  const deletions = createClient(Deletions, transport);
  let prefix = $state(''),
    replace = $state(false),
    rows = $state(ROWS),
    said = $state(''),
    error = $state.raw<unknown>();
  /** Both are by generation. */
  const selected = new SvelteSet<string>(),
    failures = new SvelteMap<string, string>();

  const routes = loaded(async () => (session.may('cluster-admin') ? definitions('deleted-route') : []));
  const devices = loaded(async (signal) => {
    const all: DeletedDevice[] = [],
      asked = { prefix, pageSize: 1000, pageToken: '' };
    do {
      const page = await deletions.listDeletedDevices(asked, { signal });
      all.push(...page.devices);
      asked.pageToken = page.nextPageToken;
    } while (asked.pageToken && all.length < LOADED_MAX);
    return { all, hasMore: Boolean(asked.pageToken) };
  });
  const idOf = ({ deviceId, moduleId }: DeletedDevice) => (moduleId ? `${deviceId}/${moduleId}` : deviceId),
    at = ({ deleted }: DeletedDevice) => ms(deleted) ?? 0;
  const all = $derived(devices.value?.all ?? []),
    newestFirst = $derived([...all].sort((a, b) => at(b) - at(a)));
  /** The first selected deletion of each id. In the hub's order, a device comes before its modules and children. */
  const wanted = $derived(
    all
      .filter(({ generationId }) => selected.has(generationId))
      .filter((it, place, chosen) => !place || idOf(chosen[place - 1] ?? it) !== idOf(it)),
  );
  const answer = $derived.by(() => {
    if (!devices.value || !routes.value)
      return devices.error || routes.error ? 'The deletions could not be loaded.' : '';
    const { length } = routes.value,
      kept = [all.length && counted(all.length, 'device'), length && counted(length, 'route')].filter(Boolean);
    return kept.length
      ? `${devices.value.hasMore ? 'At least ' : ''}${kept.join(' and ')} can be undeleted.`
      : 'Nothing to undelete.';
  });

  function selectFrom(from: number) {
    selected.clear();
    for (const it of all) if (at(it) >= from && !it.superseded) selected.add(it.generationId);
  }
  function noteOf({ generationId, superseded, idTaken, modules }: DeletedDevice): string {
    const state = superseded ? 'Another one was undeleted' : idTaken && 'The id is taken';
    return failures.get(generationId) ?? [modules && counted(modules, 'module'), state].filter(Boolean).join(' · ');
  }
  async function undeleteDevices() {
    const left = [...wanted],
      back = new Set<string>();
    error = undefined;
    failures.clear();
    try {
      while (left.length) {
        const some = left.splice(0, AT_ONCE),
          { results } = await deletions.undeleteDevices({ devices: some, replace });
        for (const [place, it] of some.entries()) {
          const failure = results[place]?.error;
          if (!failure) back.add(idOf(it));
          else
            failures.set(
              it.generationId,
              failure.code === Code.AlreadyExists && !replace
                ? 'Not undeleted: the id is taken'
                : capital(failure.message),
            );
        }
      }
    } catch (failure) {
      error = failure;
    }
    for (const it of all) if (back.has(idOf(it))) selected.delete(it.generationId);
    said = `${counted(back.size, 'device')} ${verb(back.size, 'was', 'were')} undeleted.${failures.size ? ` ${count(failures.size)} failed.` : ''}`;
    devices.again();
  }
  async function undeleteRoute(name: string) {
    [said, error] = ['', undefined];
    try {
      said = `The route ${(await deletions.undeleteRoute({ name })).name} is back, and continues at its position.`;
    } catch (failure) {
      error = failure;
    }
    routes.again();
  }
</script>

<Head {answer}>
  {#snippet detail()}The hub keeps deleted devices and routes, by default for seven days. An undeleted device can
    connect again with its former credentials.{/snippet}
</Head>
<Problem
  error={error ?? devices.error ?? routes.error}
  again={() => ((error = undefined), devices.again(), routes.again())}
/>
{#if said}<p class="note" role="status">{said}</p>{/if}

{#if routes.value?.length}
  <h2>Routes and contacts</h2>
  <div class="scroll">
    <table>
      <thead><tr><th>Name</th><th>Deleted</th><th>Receiver</th><th class="num">Action</th></tr></thead>
      <tbody
        >{#each routes.value as it (it.name)}
          <tr>
            <td><b>{short(it.name.replace(/@.*/, ''), 40)}</b></td>
            <td class="mid">{time(ms(it.changed) ?? 0, 'exact')}</td>
            <td class="mono mid">{short(receiver(routeOf(it).members), 50)}</td>
            <td class="num"><Act needs="cluster-admin" past press={() => undeleteRoute(it.name)}>Undelete</Act></td>
          </tr>
        {/each}</tbody
      >
    </table>
  </div>
{/if}

{#if all.length || prefix}
  <h2>Devices and modules</h2>
  <div class="tools">
    <label class="field"
      >Id begins with <input
        type="search"
        spellcheck="false"
        value={prefix}
        onchange={(event) => (prefix = event.currentTarget.value.trim())}
      /></label
    >
    <button class="btn" onclick={() => selectFrom(wanted.length ? Infinity : 0)}
      >{wanted.length ? 'Select none' : 'Select all'}</button
    >
    <Act needs="registry-write" go past off={wanted.length ? '' : 'Select devices first.'} press={undeleteDevices}
      >Undelete {counted(wanted.length, 'device')}</Act
    >
    {#if all.some(({ idTaken }) => idTaken)}<label class="row"
        ><input type="checkbox" bind:checked={replace} /> Replace devices that have taken the id</label
      >{/if}
  </div>
  {#if devices.value?.hasMore}<p class="note">
      This list is incomplete. Filter it, or use <code>drover devices undelete --since</code>.
    </p>{/if}
  <div class="scroll">
    <table>
      <thead><tr><th>Id</th><th>Deleted</th><th>Note</th><th class="num">This and all later</th></tr></thead>
      <tbody
        >{#each newestFirst.slice(0, rows) as it (`${idOf(it)} ${it.generationId}`)}
          <tr>
            <td
              ><label class="row mono"
                ><input
                  type="checkbox"
                  checked={selected.has(it.generationId)}
                  onchange={() => selected.delete(it.generationId) || selected.add(it.generationId)}
                />{short(idOf(it), 60)}</label
              ></td
            >
            <td class="mid">{time(at(it), 'exact')}</td>
            <td class="mid text">{noteOf(it)}</td>
            <td class="num"><button class="btn bare" onclick={() => selectFrom(at(it))}>Select from here</button></td>
          </tr>
        {/each}</tbody
      >
    </table>
  </div>
  {#if all.length > rows}<button class="btn" onclick={() => (rows += ROWS)}>Show older</button>{/if}
{/if}

<style>
  h2 {
    margin-top: 20px;
  }
  .tools {
    display: flex;
    flex-wrap: wrap;
    align-items: end;
    gap: 8px 12px;
    margin: 8px 0 12px;
  }
  .tools .row,
  .tools :global(.btn) {
    min-height: 30px;
  }
  td label {
    flex-wrap: nowrap;
  }
  .text {
    min-width: 160px;
    white-space: normal;
  }
</style>
