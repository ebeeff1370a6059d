<!-- The events that the receiver of a route has rejected. -->
<script lang="ts">
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { device } from '../lib/route.svelte';
  import { count, short } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';

  let { name, total }: { name: string; total: number } = $props();
  const PAGE = 20;
  /** The tokens of the pages up to the one that is shown. */
  let tokens = $state(['']),
    isReplayed = $state(false),
    error = $state.raw<unknown>();
  const known = $derived(total);
  const found = loaded(
    (signal) => (
      void known,
      hub.definitions.listDeadLetters({ route: name, pageSize: PAGE, pageToken: tokens.at(-1) }, { signal })
    ),
  );

  async function replay() {
    error = await hub.definitions.replayDeadLetters({ route: name }).then(
      () => undefined,
      (failure: unknown) => failure,
    );
    [isReplayed, tokens] = [!error, ['']];
  }
</script>

<section>
  <div class="row">
    <h2 class="grow">Dead letters <span class="dim">{count(total)}</span></h2>
    <Act needs="cluster-admin" press={replay}>Send again</Act>
  </div>
  <Problem error={error ?? found.error} />
  {#if isReplayed}<p class="note" role="status">
      The route is sending them again. Accepted events leave this list.
    </p>{/if}
  <table>
    <thead><tr><th>Event</th><th>Device</th><th class="wide">Rejected</th><th>Reason</th></tr></thead>
    <tbody
      >{#each found.value?.deadLetters ?? [] as { shard, offset, deviceId, rejected, reason } (`${shard}:${offset}`)}
        <tr>
          <td class="mono"><a href="/messages/{shard}:{offset}">{shard}:{offset}</a></td>
          <td class="mono"><a href={device(deviceId.split('/')[0] ?? '')}>{short(deviceId, 24)}</a></td>
          <td class="mid wide">{time(ms(rejected) ?? 0)}</td>
          <td class="text">{short(reason, 300)}</td>
        </tr>
      {/each}</tbody
    >
  </table>
  <p class="row">
    {#if tokens.length > 1}<button type="button" class="btn bare" onclick={() => tokens.pop()}>Previous</button>{/if}
    {#if found.value?.nextPageToken}<button
        type="button"
        class="btn bare"
        onclick={() => tokens.push(found.value?.nextPageToken ?? '')}>Next</button
      >{/if}
  </p>
</section>

<style>
  h2 span {
    font-weight: 400;
    margin-left: 3px;
  }
  .note {
    margin-top: 8px;
  }
  td a {
    text-decoration: underline;
    text-decoration-color: var(--edge);
    text-underline-offset: 3px;
  }
  @media (max-width: 620px) {
    .wide {
      display: none;
    }
  }
</style>
