<!-- The latest values of many devices, one device a row. Devices with an alarm come first. -->
<script lang="ts">
  import { stateOf } from '../../lib/alarm';
  import { alarms } from '../../lib/alarms.svelte';
  import type { TableWidget, WidgetProps } from '../../lib/dashboards';
  import { isOffline, nameOf, type Row } from '../../lib/fleet';
  import { hub } from '../../lib/hub.svelte';
  import { modelOf } from '../../lib/model';
  import { listed } from '../../lib/condition';
  import { excess, meaningOf, named, numberOf, numeral, written, type Meaning } from '../../lib/readings';
  import { device } from '../../lib/route.svelte';
  import { counted, digits, display, short } from '../../lib/text';
  import { clock, HOUR, length, ms, range, SECOND, time } from '../../lib/time.svelte';
  import Csv from '../../parts/Csv.svelte';
  import Mark from '../../parts/Mark.svelte';
  import Problem from '../../parts/Problem.svelte';
  import Heading from '../Heading.svelte';
  import { polled } from '../rota.svelte';

  let { widget, where, height }: WidgetProps<TableWidget> = $props();
  const latest = polled(
    (signal) => {
      const names = [...widget.readings],
        request = { devices: where, names };
      return async () => {
        const { devices, truncated } = await hub.readings.listLatestReadings(request, { signal });
        const rows = await Promise.all(
          devices.map(async ({ deviceId: id, row, readings }) => {
            const state = JSON.parse(row) as Row,
              { tags } = state,
              meanings = (await modelOf(id, JSON.stringify(tags)))?.meanings;
            const at = Math.max(0, ...readings.map((reading) => ms(reading.time) ?? 0));
            const cells = names.map((name) => {
              const found = readings.find((reading) => reading.name === name);
              return (
                found && { json: found.value, at: ms(found.time) ?? 0, ...meaningOf(listed(name), new Map(), meanings) }
              );
            });
            return { id, name: nameOf(tags) || id, state, at, cells };
          }),
        );
        return { rows, truncated };
      };
    },
    () => 5 * SECOND,
  );

  const worst = $derived(new Map(alarms.open.toReversed().map((alarm) => [alarm.deviceId, alarm])));
  const rank = (id: string) => worst.get(id)?.severity ?? 5;
  const rows = $derived(
    latest.value?.rows.toSorted(
      (a, b) => rank(a.id) - rank(b.id) || a.name.localeCompare(b.name, 'en', { numeric: true }),
    ) ?? [],
  );
  /** A column takes its heading from its first value. A value with another unit shows its own. */
  const columns = $derived(
    widget.readings.map(
      (name, i) => latest.value?.rows.find(({ cells }) => cells[i])?.cells[i] ?? meaningOf(name, new Map()),
    ),
  );
  const heading = $derived(widget.label || 'Latest values');
  const plain = (json: string) => (numeral(json) ? Number(numeral(json)) : display(JSON.parse(json)));
  /** A number with many digits is rounded, because a cut would hide its exponent. */
  function shown({ json, decimals, isExact }: Meaning & { json: string }): string {
    const value = plain(json);
    return typeof value === 'string'
      ? short(value, 20)
      : written(json, { isExact, decimals: decimals ?? (json.length > 12 ? digits([value], isExact) : undefined) });
  }
  const exported = () => [
    ['Device', 'Name', 'Time', ...columns.flatMap(({ label }) => [label, 'Unit'])],
    ...rows.map(({ id, name, at, cells }) => [
      id,
      name,
      at ? new Date(at) : undefined,
      ...cells.flatMap((cell) => [cell && plain(cell.json), cell?.unit]),
    ]),
  ];
</script>

<section>
  <Heading text={heading} href="/devices?q={encodeURIComponent(where)}">
    {#if latest.value}<span class="dim note-of"
        >{range.isLive ? '' : 'Current values, '}{latest.value.truncated
          ? `only ${rows.length} of the matching devices`
          : counted(rows.length, 'device')}</span
      >{/if}
    {#if rows.length}<Csv name={heading} rows={exported} />{/if}
  </Heading>
  <Problem error={latest.error} />
  {#if rows.length}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex: it scrolls, so the keyboard must reach it -->
    <div class="scroll" style:max-height="{height}px" tabindex="0">
      <table>
        <caption class="hide">{heading}</caption>
        <thead
          ><tr
            ><th>Device</th>{#each columns as { label, unit }, i (i)}<th class="num"
                >{short(label, 24)}{unit && `, ${short(unit, 10)}`}</th
              >{/each}<th class="num">Age</th></tr
          ></thead
        >
        <tbody>
          {#each rows as { id, name, state, at, cells } (id)}
            {@const alarm = worst.get(id)}
            <tr>
              <td class="device"
                ><span class="row">
                  <span class="state"
                    >{#if alarm}<Mark severity={alarm.severity} state={stateOf(alarm)} size={13} />{:else}<i
                        class={isOffline(state) ? 'off' : state.connectionState === 'Connected' ? 'on' : 'new'}
                      ></i>{/if}</span
                  >
                  <a class="cut" href={device(id)} title={id}>{short(name, 80)}</a>
                </span></td
              >
              {#each cells as cell, i (i)}
                <td
                  class="num"
                  class:old={!cell || cell.at < at - HOUR}
                  title={cell && `Measured at ${time(cell.at, 'exact')}`}
                >
                  {#if cell}{@const beyond = excess(numberOf(cell.json), cell)}{#if beyond}<span
                        class="pill"
                        title={beyond}>out of range</span
                      >{' '}{/if}<b>{named(cell.json, cell) ?? shown(cell)}</b
                    >{#if cell.unit !== columns[i]?.unit}{' '}<span class="dim">{short(cell.unit, 10)}</span
                      >{/if}{:else}<span aria-hidden="true">–</span><span class="hide">no value</span>{/if}
                </td>
              {/each}
              <td class="num dim"
                >{[isOffline(state) && 'offline', at && length(clock.now - at)].filter(Boolean).join(', ')}</td
              >
            </tr>
          {/each}
        </tbody>
      </table>
    </div>
  {:else if latest.value}<p class="dim">No device matches.</p>{/if}
</section>

<style>
  .scroll {
    position: relative;
    overflow: auto;
  }
  .note-of {
    font-size: 12px;
  }
  th {
    position: sticky;
    top: 0;
    height: 26px;
    background: var(--panel);
  }
  td {
    height: 28px;
  }
  .device {
    width: 100%;
    min-width: 140px;
    max-width: 0;
  }
  .device .row {
    gap: 6px;
  }
  .state {
    flex: none;
    display: grid;
    place-items: center;
    width: 13px;
  }
  a {
    line-height: 24px;
  }
  a:hover {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
  b {
    font-weight: 600;
  }
  .old,
  .old b {
    font-weight: 400;
    color: var(--ink3);
  }
  .num {
    padding: 0 0 0 16px;
  }
  .num:last-child {
    min-width: 56px;
    font-size: 12px;
  }
  @media (max-width: 620px) {
    th,
    a,
    .num:last-child {
      white-space: normal;
      line-height: 16px;
    }
    a {
      padding: 4px 0;
      overflow-wrap: anywhere;
    }
    .device {
      min-width: 120px;
      padding: 0;
    }
    .num {
      padding-left: 10px;
    }
    .num:last-child {
      min-width: 52px;
    }
  }
</style>
