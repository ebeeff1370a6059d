<!-- The readers that have missed messages, or that retention is about to overtake. Without any, it shows nothing. -->
<script lang="ts">
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { count, short } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';

  const SHOWN = 50;
  const found = loaded((signal) => hub.messages.listGaps({}, { signal }));
  const readers = $derived(found.value?.readers ?? []);
</script>

{#if readers.length}
  <section>
    <h2>Missed messages</h2>
    <table>
      <thead><tr><th>Reader</th><th class="num">Missed</th><th>State</th></tr></thead>
      <tbody
        >{#each readers.slice(0, SHOWN) as reader (`${reader.kind} ${reader.name}`)}
          <tr>
            <td class="text"><span class="mid">{reader.kind}</span> <b>{short(reader.name, 60)}</b></td>
            <td class="num">{count(Number(reader.missed))}</td>
            <td class="text mid">{reader.warning || `last gap: ${time(ms(reader.lastGap) ?? 0)}`}</td>
          </tr>
        {/each}</tbody
      >
    </table>
    {#if readers.length > SHOWN}<p class="dim">
        The first {SHOWN} are shown. <span class="mono">drover messages gaps</span> lists more.
      </p>{/if}
  </section>
{/if}

<style>
  section {
    margin-top: 32px;
  }
  .text {
    padding-block: 6px;
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
