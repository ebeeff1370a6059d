<!-- What a restored or recovered hub has paused, and the two ways to resume it. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';
  import { PausedCommands } from '../gen/drover/admin/v1/cluster_pb';
  import { codeOf, hub, reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { device } from '../lib/route.svelte';
  import { capital, counted } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import Act from './Act.svelte';
  import Problem from './Problem.svelte';

  let { resumed }: { resumed: () => void } = $props();

  const SHOWN = 100;
  const PAGES: Record<string, string> = { job: '/jobs', campaign: '/firmware', rule: '/rules' };
  const CHOICES = [
    [PausedCommands.SEND, 'send'],
    [PausedCommands.DISCARD, 'discard'],
  ] as const;

  const paused = loaded(async (signal) => {
    const read = (pageToken: string) => hub.cluster.listPaused({ pageSize: SHOWN, pageToken }, { signal });
    let page = await read('');
    const { publications, work } = page;
    const commands = [...page.commands];
    while (page.nextPageToken && commands.length <= SHOWN) {
      page = await read(page.nextPageToken);
      commands.push(...page.commands);
    }
    return { commands: commands.slice(0, SHOWN), work, publications, hasMore: commands.length > SHOWN };
  });
  const amount = $derived(
    `${paused.value?.hasMore ? 'more than ' : ''}${counted(paused.value?.commands.length ?? 0, 'command')}`,
  );
  let chosen = $state<PausedCommands>();
  let failure = $state('');
  let lacksJournal = $state(false);
  let withoutRevocations = $state(false);

  async function act(call: Promise<unknown>, then: () => void) {
    failure = await call.then(() => '', reason);
    then();
  }

  function resume(commands: PausedCommands) {
    if (chosen !== commands) return void (chosen = commands);
    const call = hub.cluster.resumeCluster({ commands, withoutRevocations });
    call.catch((error: unknown) => (lacksJournal ||= codeOf(error) === Code.FailedPrecondition));
    return act(call, resumed);
  }
</script>

<section class="panel" aria-label="Paused work">
  <Problem error={paused.error} again={() => paused.again()} />
  {#if paused.value}
    <p>
      <b>Waiting: {amount}.</b> Devices may have carried out some of this work already. Cancel what must not run. Jobs and
      campaigns continue with either choice.
    </p>
    <p>MQTT publications and the twin changes of rules are sent or discarded with the commands.</p>
    {@const publications = paused.value.publications}
    {#if publications && (publications.count || publications.partial)}
      <b>{publications.partial ? 'At least ' : ''}{counted(Number(publications.count), 'MQTT publication')}</b>
      <div class="scroll">
        <table>
          <thead><tr><th>Topic</th><th>Payload</th><th>Retained</th></tr></thead>
          <tbody>
            {#each publications.listed as { topic, preview, retained }, index (index)}
              <tr><td>{topic}</td><td><code>{preview}</code></td><td>{retained ? 'Yes' : 'No'}</td></tr>
            {/each}
          </tbody>
        </table>
      </div>
    {/if}
    {#if paused.value.work.length}
      <ul>
        {#each paused.value.work as { kind, name } (`${kind}/${name}`)}
          <li>
            {capital(kind)}
            {#if PAGES[kind]}<a href="{PAGES[kind]}/{encodeURIComponent(name)}"><b>{name}</b></a>{:else}{name}{/if}
          </li>
        {/each}
      </ul>
    {/if}
    {#if paused.value.commands.length}
      <div class="scroll">
        <table>
          <thead><tr><th>Device</th><th>Command</th><th>Body</th><th>Queued</th><th>Expires</th><td></td></tr></thead>
          <tbody>
            {#each paused.value.commands as command (`${command.deviceId} ${command.messageId}`)}
              {@const [deviceId = '', moduleId = ''] = command.deviceId.split('/')}
              <tr>
                <td><a href={device(deviceId)}><b>{command.deviceId}</b></a></td>
                <td>{command.messageId}</td>
                <td><code>{command.preview}</code></td>
                <td class="mid">{time(ms(command.queued) ?? 0)}</td>
                <td class="mid">{time(ms(command.expires) ?? 0)}</td>
                <td class="num"
                  ><Act
                    needs="service-operate"
                    bare
                    press={() =>
                      act(hub.commands.cancelCommand({ deviceId, moduleId, messageId: command.messageId }), () =>
                        paused.again(),
                      )}>Cancel</Act
                  ></td
                >
              </tr>
            {/each}
          </tbody>
        </table>
      </div>
    {/if}
    {#if paused.value.hasMore}<p class="mid"><code>drover cluster resume</code> lists all commands.</p>{/if}
    <div class="row">
      {#each CHOICES as [choice, verb] (verb)}
        <Act needs="cluster-admin" go={chosen === choice} press={() => resume(choice)}
          >{chosen === choice ? `Confirm: ${verb} ${amount}` : `Resume and ${verb}`}</Act
        >
      {/each}
    </div>
  {/if}
  {#if failure}<p class="note" role="alert">{failure}</p>{/if}
  {#if lacksJournal}
    <label class="row">
      <input type="checkbox" bind:checked={withoutRevocations} />
      I have repeated the revocations and erasures since the backup
    </label>
  {/if}
</section>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 12px;
    margin-bottom: 16px;
  }
  li {
    line-height: 26px;
  }
  .scroll {
    max-height: 320px;
    overflow: auto;
  }
  .row {
    flex-wrap: wrap;
  }
</style>
