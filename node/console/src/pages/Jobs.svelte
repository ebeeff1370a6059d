<!-- The jobs of the last 30 days, the newest first. -->
<script lang="ts">
  import One from '../jobs/Job.svelte';
  import NewJob from '../jobs/NewJob.svelte';
  import { hub } from '../lib/hub.svelte';
  import { does, follow, job, state, type Job } from '../lib/jobs.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { count, counted, short, verb } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const MOST = 500;
  const name = $derived(route.parts[1] ?? ''),
    isNew = $derived(Boolean(route.get('new')));

  async function read(signal: AbortSignal) {
    const found: Job[] = [];
    let pageToken = '';
    do {
      const page = await hub.jobs.listJobs({ pageToken }, { signal });
      found.push(...page.jobs.map(job));
      pageToken = page.nextPageToken;
    } while (pageToken);
    return found.sort((a, b) => b.start - a.start);
  }
  const jobs = loaded((signal) => (name || isNew ? undefined : read(signal)));
  const all = $derived(jobs.value ?? []);
  follow(
    () => all,
    () => jobs.again(),
  );

  const answer = $derived.by(() => {
    if (!jobs.value) return jobs.error ? 'The jobs could not be loaded.' : '';
    if (!all.length) return 'No jobs yet.';
    const [running = 0, scheduled = 0, paused = 0] = ['running', 'scheduled', 'paused'].map(
      (wanted) => all.filter(({ status }) => status === wanted).length,
    );
    if (paused) return `${counted(paused, 'job')} ${verb(paused, 'is', 'are')} paused.`;
    return `${running ? `${counted(running, 'job')} ${verb(running, 'is', 'are')}` : 'No job is'} running${scheduled ? `, ${count(scheduled)} ${verb(scheduled, 'is', 'are')} scheduled` : ''}.`;
  });
</script>

{#if name}
  {#key name}<One {name} />{/key}
{:else if isNew}
  <NewJob />
{:else}
  <Head {answer}>
    {#snippet detail()}A job patches the twin or calls a method once on each matching device.{/snippet}
    {#snippet actions()}{#if session.may('service-connect')}<a class="btn go" href="/jobs?new=1">New job</a
        >{/if}{/snippet}
  </Head>
  <Problem error={jobs.error} again={() => jobs.again()} />
  {#if all.length}
    <div class="scroll">
      <table>
        <thead
          ><tr
            ><th>Job</th><th>State</th><th>Start</th><th>Operation</th><th>Target</th><th class="num">Devices</th><th
              class="num">Succeeded</th
            ><th class="num">Failed</th></tr
          ></thead
        >
        <tbody
          >{#each all.slice(0, MOST) as each (each.name)}
            <tr>
              <td><a href="/jobs/{each.name}"><b>{each.name}</b></a></td>
              <td>{state(each)}</td>
              <td class="mid">{time(each.start)}</td>
              <td class="mid">{short(does(each), 40)}</td>
              <td class="mono mid">{short(each.plan.devices, 40)}</td>
              <td class="num">{count(each.devices)}</td>
              <td class="num">{count(each.succeeded)}</td>
              <td class="num"
                >{#if each.failed}<a href="/jobs/{each.name}?status=failed"><b>{count(each.failed)}</b></a>{/if}</td
              >
            </tr>
          {/each}</tbody
        >
      </table>
    </div>
    {#if all.length > MOST}<p class="note">
        Showing the newest {MOST} jobs. To list all, run <code>drover jobs list</code>.
      </p>{/if}
  {/if}
{/if}
