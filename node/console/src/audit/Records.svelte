<!-- Records of the audit log, the newest first. -->
<script lang="ts">
  import type { AuditRecord } from '../gen/drover/admin/v1/audit_pb';
  import { count } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import { details, pageOfTarget } from './audit';

  let { records }: { records: AuditRecord[] } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard must be able to scroll it) -->
<div class="scroll" role="region" aria-label="Records" tabindex="0">
  <table>
    <thead><tr><th>Time</th><th>Actor</th><th>Action</th><th>Target</th><th>Details</th><th>From</th></tr></thead>
    <tbody
      >{#each records as record (record.id)}
        {@const page = pageOfTarget(record)}
        <tr>
          <td class="mid">{time(ms(record.time) ?? 0, 'exact')}</td>
          <td
            >{#if record.actor}<a href="/audit?actor={encodeURIComponent(record.actor)}">{record.actor}</a
              >&nbsp;{/if}<span class="dim">{record.actorKind}</span></td
          >
          <td
            ><code>{record.action}</code>{#if record.count > 1}&nbsp;<span class="pill"
                >{count(record.count)} times</span
              >{/if}</td
          >
          <td class="long"
            >{#if page}<a href={page}>{record.target}</a>{:else}{record.target === '*'
                ? 'several'
                : record.target}{/if}</td
          >
          <td class="long details"
            >{#each details(record) as [key, value] (key)}<span><span class="dim">{key}</span> {value}</span
              >{' '}{/each}</td
          >
          <td class="mid">{record.address} <span class="dim">{record.protocol}</span></td>
        </tr>
      {/each}</tbody
    >
  </table>
</div>

<style>
  td {
    vertical-align: top;
    padding-block: 6px;
  }
  a {
    color: var(--accent);
    font-weight: 550;
  }
  .long {
    white-space: normal;
    overflow-wrap: anywhere;
    min-width: 140px;
  }
  .details {
    min-width: 240px;
  }
  .details > span {
    display: inline-block;
    margin-right: 8px;
  }
</style>
