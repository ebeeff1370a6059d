<!-- How far a job is, and how each of its devices has fared. -->
<script lang="ts">
  import { hub } from '../lib/hub.svelte';
  import { does, follow, job, state as stateOf } from '../lib/jobs.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted } from '../lib/query';
  import { device, route } from '../lib/route.svelte';
  import { capital, count, counted, short } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  interface Row {
    deviceId: string;
    moduleId?: string;
    status: string;
    lastUpdatedDateTimeUtc: string;
    outcome?: { deviceMethodResponse: { status: number; payload: unknown } };
    error?: { description: string };
  }
  const MOST = 200;
  let { name }: { name: string } = $props();
  let error = $state.raw<unknown>();
  const status = $derived(route.get('status'));

  const page = loaded(async (signal) => {
    const query = `SELECT * FROM devices.jobs WHERE jobId = ${quoted(name)}${status && ` AND status = ${quoted(status)}`}`;
    const found = job(await hub.jobs.getJob({ name }, { signal })),
      rows: Row[] = [];
    let pageToken = '';
    do {
      const part = await hub.queries.queryDevices({ query, pageSize: MOST - rows.length, pageToken }, { signal });
      rows.push(...part.rows.map((row) => JSON.parse(row) as Row));
      pageToken = part.nextPageToken;
    } while (pageToken && rows.length < MOST);
    return { found, rows, hasMore: Boolean(pageToken) };
  });
  const it = $derived(page.value?.found);
  follow(
    () => (it ? [it] : []),
    () => page.again(),
  );

  const answer = $derived.by(() => {
    if (!it) return page.error ? 'The job could not be loaded.' : '';
    if (it.status === 'scheduled') return `${name} starts at ${time(it.start)}.`;
    const outcome = it.status === 'failed' ? stateOf(it) : `is ${stateOf(it)}`;
    if (!it.devices) return `${name} ${outcome}${it.status === 'completed' ? ': no device matched' : ''}.`;
    return `${name} ${outcome}: ${count(it.succeeded)} of ${counted(it.devices, 'device')} succeeded${it.failed ? `, ${count(it.failed)} failed` : ''}.`;
  });
  const tabs = $derived(
    it
      ? Object.entries({
          '': it.devices,
          failed: it.failed,
          completed: it.succeeded,
          running: it.running,
          [it.plan.end ? 'canceled' : 'pending']: it.pending,
        })
      : [],
  );
  const word = (status: string) => (status === 'canceled' ? 'skipped' : status);
  const result = ({ outcome, error }: Row) =>
    outcome
      ? `${outcome.deviceMethodResponse.status} ${JSON.stringify(outcome.deviceMethodResponse.payload)}`
      : (error?.description ?? '');

  async function cancel() {
    error = await hub.jobs.cancelJob({ name }).then(
      () => page.again(),
      (failure: unknown) => failure,
    );
  }
</script>

<Head {name} {answer}>
  {#snippet detail()}{#if it}This job {short(does(it))} for {it.plan.devices === '*'
        ? 'all devices'
        : short(it.plan.devices)}.{/if}{/snippet}
  {#snippet actions()}{#if it && ['scheduled', 'paused', 'running'].includes(it.status)}<Act
        needs="service-connect"
        press={cancel}>Cancel job</Act
      >{/if}{/snippet}
</Head>
<Problem error={page.error} again={() => page.again()} />
<Problem {error} />
{#if page.value && it?.devices}
  <div class="tabs">
    {#each tabs as [each, devices] (each)}
      <button aria-current={each === status || undefined} onclick={() => route.set({ status: each })}
        >{capital(word(each) || 'all')} <span>{count(devices)}</span></button
      >
    {/each}
  </div>
  <div class="scroll">
    <table>
      <thead><tr><th>Device</th><th>State</th><th>Since</th><th>Result</th></tr></thead>
      <tbody
        >{#each page.value.rows as row (`${row.deviceId}/${row.moduleId}`)}
          <tr>
            <td class="mono"><a href={device(row.deviceId)}>{row.deviceId}{row.moduleId && `/${row.moduleId}`}</a></td>
            <td>{word(row.status)}</td>
            <td class="mid">{time(Date.parse(row.lastUpdatedDateTimeUtc))}</td>
            <td class="mid" class:mono={row.outcome}>{short(result(row), 120)}</td>
          </tr>
        {/each}</tbody
      >
    </table>
  </div>
  {#if page.value.hasMore}<p class="note">
      Showing the first {MOST} devices. To list all, run <code>drover jobs devices {name}</code>.
    </p>{/if}
{/if}
