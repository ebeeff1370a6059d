<!-- The devices of a campaign by name: failed ones first, then those that have been under way the longest. -->
<script lang="ts">
  import { failures, offered, requery, type Campaign } from '../lib/campaigns.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted, statement } from '../lib/query';
  import { device, route } from '../lib/route.svelte';
  import { capital, count, short } from '../lib/text';
  import { FAILED, OPEN, stateOf, type Update } from '../lib/update';
  import Age from '../parts/Age.svelte';
  import Problem from '../parts/Problem.svelte';

  interface Row {
    deviceId: string;
    running?: string;
    update: Update;
  }
  let { campaign }: { campaign: Campaign } = $props();
  const MOST = 100;

  const path = $derived(`firmware.campaigns.[[${campaign.name}]]`);
  const tabs = $derived.by(() => {
    const {
      total,
      counts: { rollbacks },
    } = campaign;
    const list = (states: string[]) => `[${states.map(quoted).join(', ')}]`,
      either = (states: string[]) => `${path}.state IN ${list(states)} OR ${path}.rollback IN ${list(states)}`;
    return [
      { key: 'failed', label: 'Failed', devices: failures(total) + failures(rollbacks), where: either(FAILED) },
      { key: 'open', label: 'Under way', devices: total.open + rollbacks.open, where: either(OPEN) },
      {
        key: 'offered',
        label: 'All offered',
        devices: offered(total),
        where: `${path}.state IN ${list([...FAILED, ...OPEN, 'succeeded', 'cancelled'])}`,
      },
      { key: 'waiting', label: 'Waiting', devices: total.waiting, where: `${path}.state = 'waiting'` },
    ] as const;
  });
  const tab = $derived(tabs.find(({ key }) => key === route.get('devices')) ?? tabs[tabs[0].devices ? 0 : 2]),
    where = $derived(tab.where);

  const found = loaded(async (signal) => {
    const query = statement(`deviceId, firmware.version AS running, ${path} AS update`, where),
      rows: Row[] = [],
      begun = performance.now();
    let pageToken = '';
    do {
      const page = await hub.queries.queryDevices({ query, pageSize: MOST - rows.length, pageToken }, { signal });
      rows.push(...page.rows.map((row) => JSON.parse(row) as Row));
      pageToken = page.nextPageToken;
    } while (pageToken && rows.length < MOST);
    const rank = ({ update: { state = '', rollback = state } }: Row) =>
      FAILED.includes(rollback) ? 0 : OPEN.includes(rollback) ? 1 : 2;
    const key = (row: Row) => `${rank(row)} ${rank(row) === 1 ? row.update.changed : ''} ${row.deviceId}`;
    return {
      rows: rows.sort((a, b) => key(a).localeCompare(key(b), 'en', { numeric: true })),
      took: performance.now() - begun,
    };
  });
  requery(found, () => JSON.stringify([{ ...campaign.total, soaked: 0 }, campaign.counts.rollbacks]));
</script>

<section aria-label="Devices">
  <div class="tabs">
    {#each tabs as each (each.key)}<button
        aria-current={each === tab || undefined}
        onclick={() => route.set({ devices: each.key })}>{each.label} <span>{count(each.devices)}</span></button
      >{/each}
  </div>
  <Problem error={found.error} again={() => found.again()} />
  {#if found.value?.rows.length}
    <div class="scroll">
      <table>
        <thead><tr><th>Device</th><th>Phase</th><th>Runs</th><th>State</th><th class="num">For</th></tr></thead>
        <tbody
          >{#each found.value.rows as { deviceId, running, update } (deviceId)}
            <tr>
              <td class="mono"><a href={device(deviceId)}>{short(deviceId, 40)}</a></td>
              <td class="mid">{update.phase}</td>
              <td class="mono mid">{short(running ?? '', 20)}</td>
              <td class="state"
                >{capital(stateOf(update))}{#if update.detail}<span class="mid">: {update.detail}</span>{/if}</td
              >
              <td class="num mid"
                >{#if update.changed}<Age at={Date.parse(update.changed)} />{/if}</td
              >
            </tr>
          {/each}</tbody
        >
      </table>
    </div>
    {#if found.value.rows.length === MOST}<p class="note">
        Showing {MOST} devices. <a class="btn bare" href="/devices?q={encodeURIComponent(where)}">List all</a>
      </p>{/if}
  {:else if found.value}
    <p class="mid none">
      {campaign.hasEnded && tab.devices
        ? 'These devices have joined a later campaign. Their logs show what happened in this one.'
        : 'No devices.'}
    </p>
  {/if}
</section>

<style>
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
  td {
    padding-block: 5px;
    vertical-align: baseline;
  }
  .state {
    width: 50%;
    min-width: 140px;
    white-space: normal;
    overflow-wrap: anywhere;
  }
  .none {
    padding: 8px 0;
  }
  @media (max-width: 620px) {
    tr > :is(:nth-child(2), :nth-child(3)) {
      display: none;
    }
    .state {
      min-width: 100px;
    }
  }
</style>
