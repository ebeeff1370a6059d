<!-- The open alarms of some devices. Those that need attention come first. -->
<script lang="ts">
  import Acknowledge from '../../alarms/Acknowledge.svelte';
  import { idsBelow } from '../../assets/assets';
  import { address, isShelved, isWaiting, severityOf, stateOf, title } from '../../lib/alarm';
  import { Open } from '../../lib/alarms.svelte';
  import { askWithAssets } from '../../lib/ask';
  import type { AlarmsWidget, WidgetProps } from '../../lib/dashboards';
  import { Devices } from '../../lib/devices.svelte';
  import { nameOf } from '../../lib/fleet';
  import { labels } from '../../lib/labels';
  import { statement } from '../../lib/query';
  import { count, short } from '../../lib/text';
  import { length, range, SECOND } from '../../lib/time.svelte';
  import Mark from '../../parts/Mark.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Heading from '../Heading.svelte';
  import { polled } from '../rota.svelte';

  let { widget, chosen, where, height }: WidgetProps<AlarmsWidget> = $props();
  const SHOWN = 50,
    DEVICES_MAX = 10_000;
  const open = new Open();
  let failure = $state('');
  /** On a dashboard for a type, a widget without a condition has the alarms of the chosen device, or of the chosen asset and all below it. */
  const only = $derived(widget.devices ? '' : chosen);
  const isFiltered = $derived(Boolean(where) && !only);
  const members = polled(
    (signal) => {
      void range.at;
      const asset = only;
      if (asset) return async () => ({ ids: await idsBelow(asset, signal), isWhole: true });
      const query = statement('deviceId', where);
      return isFiltered
        ? async () => {
            const ids = new Set<string>();
            let pageToken = '';
            do {
              const page = await askWithAssets(query, signal, 1_000, pageToken);
              for (const { deviceId } of page.rows) ids.add(deviceId);
              pageToken = page.nextPageToken;
            } while (pageToken && ids.size < DEVICES_MAX);
            return { ids, isWhole: !pageToken };
          }
        : undefined;
    },
    () => 30 * SECOND,
  );

  const isKnown = $derived(open.isRead && (!(only || isFiltered) || members.value !== undefined));
  const isMember = (id: string) =>
    only
      ? id === only || members.value?.ids.has(id)
      : !isFiltered || !members.value?.isWhole || members.value.ids.has(id);
  // The alarm of a common cause names some of its devices.
  const matching = $derived(
    isKnown || only
      ? open.all.filter(
          ({ deviceId, moduleId, devices, severity }) =>
            severity <= severityOf(widget.severity) && [deviceId, `${deviceId}/${moduleId}`, ...devices].some(isMember),
        )
      : [],
  );
  const waits = $derived(new Set(open.waiting));
  const waiting = $derived(matching.filter((alarm) => waits.has(alarm)));
  const shown = $derived([...waiting, ...matching.filter((alarm) => !waits.has(alarm))].slice(0, SHOWN));
  const named = new Devices(
    () => shown.map(({ deviceId }) => deviceId),
    () => '',
  );
</script>

<section>
  <Heading text={widget.label || 'Alarms'} href="/alarms"
    >{#if matching.length}<span class="dim count"
        >{count(matching.length)} open, {count(waiting.length)} unacknowledged</span
      >{/if}</Heading
  >
  <Problem error={open.error ?? members.error} />
  {#if failure}<p class="note" role="alert">{failure}</p>{/if}
  {#if members.value?.isWhole === false}<p class="note">
      More than {count(DEVICES_MAX)} devices match, so these are the alarms of all devices.
    </p>{/if}
  {#if shown.length}
    <ul style:max-height="{height}px">
      {#each shown as alarm (alarm.key)}
        {@const name = labels.get(alarm.deviceId) || nameOf(named.tags(alarm.deviceId))}
        <li class:solid={alarm.severity === 1 && waits.has(alarm)}>
          <Mark severity={alarm.severity} state={stateOf(alarm)} />
          <a class="grow" href={address(alarm)}>
            <b class="cut">{short(title(alarm))}</b>
            <span class="cut"
              ><span class:mono={!name}
                >{short(name || alarm.deviceId, 60)}{alarm.moduleId && `/${alarm.moduleId}`}</span
              >&ensp;for {length(range.end - alarm.raised)}</span
            >
          </a>
          {#if isWaiting(alarm, range.end)}<Acknowledge all={[alarm]} failed={(why) => (failure = why)} />
          {:else}<small class="cut"
              >{isShelved(alarm, range.end)
                ? 'Shelved'
                : `Acknowledged by ${short(alarm.acknowledged?.by ?? '', 40)}`}</small
            >{/if}
        </li>
      {/each}
      {#if matching.length > SHOWN}<li>
          <a class="btn bare" href="/alarms">{count(matching.length - SHOWN)} more</a>
        </li>{/if}
    </ul>
  {:else if isKnown}<p class="mid">No alarm {range.isLive ? 'is' : 'was'} open.</p>{/if}
</section>

<style>
  ul {
    position: relative;
    overflow-y: auto;
    margin: 0 -8px;
  }
  li {
    display: flex;
    align-items: center;
    gap: 10px;
    min-height: 46px;
    padding: 0 8px;
    line-height: 18px;
  }
  li + li:not(.solid) {
    box-shadow: 0 -1px var(--line);
  }
  .solid {
    margin-bottom: 2px;
  }
  .grow > * {
    display: block;
  }
  .grow > span,
  small,
  .count {
    font-size: 12px;
  }
  .grow > span,
  small {
    color: var(--ink2);
  }
  small {
    max-width: 40%;
  }
  b {
    font-weight: 600;
  }
  a:hover b {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
