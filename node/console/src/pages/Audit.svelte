<!-- Who changed what, when and from where. The filters are in the address, and the menu of ranges sets the time. -->
<script lang="ts">
  import { audit, CATEGORIES } from '../audit/audit';
  import Records from '../audit/Records.svelte';
  import type { AuditRecord } from '../gen/drover/admin/v1/audit_pb';
  import { loaded, loading } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { counted, verb } from '../lib/text';
  import { clock, ms, range, stamp, time } from '../lib/time.svelte';
  import Csv from '../parts/Csv.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const PAGE = 100;
  const FIELDS = [
    ['actor', 'Actor', 'User or policy'],
    ['action', 'Action', 'policy. or alarm.acknowledge'],
    ['target', 'Target', 'Device or definition'],
  ] as const;
  const category = $derived(route.get('category')),
    isWhole = $derived(Boolean(route.get('all'))),
    before = $derived(route.get('before'));
  const page = loaded(async (signal) => {
    const { span, at } = range,
      [actor, action, target] = FIELDS.map(([key]) => route.get(key));
    const times = isWhole ? {} : { from: stamp((at || clock.read()) - span), until: at ? stamp(at) : undefined };
    const asked = { ...times, actor, action, target, categories: category ? [category] : [] };
    const records: AuditRecord[] = [];
    let next = before;
    // The hub ends a long search early, with a short page.
    do {
      const found = await audit.listAudit({ ...asked, pageSize: PAGE - records.length, pageToken: next }, { signal });
      records.push(...found.records);
      next = found.nextPageToken;
    } while (next && records.length < PAGE);
    return { records, next };
  });
  const answer = $derived.by(() => {
    if (!page.value) return page.error ? 'The audit log could not be loaded.' : '';
    const { records, next } = page.value,
      [last] = records;
    if (!last && loading.isOn) return '';
    if (!last) return `No ${before ? 'older ' : ''}records match${isWhole ? '' : ' in this time range'}.`;
    const matching = before
      ? `${counted(records.length, 'older record')}.`
      : `${next ? 'At least ' : ''}${counted(records.length, 'record')} ${verb(records.length, 'matches', 'match')}.`;
    return `${matching} The newest is ${last.action} by ${last.actor || 'an anonymous caller'}, ${time(ms(last.time) ?? 0)}.`;
  });
  const filter = (key: string, value: string) => route.set({ [key]: value, before: '' }, true);
  const rows = () => [
    ['time', 'category', 'action', 'target', 'actor', 'actor_kind', 'address', 'protocol', 'count', 'detail'],
    ...(page.value?.records ?? []).map((it) => [
      new Date(ms(it.time) ?? 0).toISOString(),
      it.category,
      it.action,
      it.target,
      it.actor,
      it.actorKind,
      it.address,
      it.protocol,
      it.count,
      it.detail,
    ]),
  ];
</script>

<Head {answer}>
  {#snippet detail()}Changes by people and back ends, sign-ins, refusals and reads of secrets. Export all of them with <code
      >drover audit --json --limit 0</code
    >.{/snippet}
  {#snippet actions()}<Csv name="audit" {rows} /><button class="btn" onclick={() => page.again()}>Refresh</button
    >{/snippet}
</Head>
<div class="filters" role="search" aria-label="Audit log">
  <label class="field"
    >Category
    <select value={category} onchange={(event) => filter('category', event.currentTarget.value)}>
      <option value="">All</option>
      {#each Object.entries(CATEGORIES) as [value, label] (value)}<option {value}>{label}</option>{/each}
    </select>
  </label>
  {#each FIELDS as [key, label, placeholder] (key)}
    <label class="field"
      >{label}
      <input
        type="search"
        value={route.get(key)}
        {placeholder}
        spellcheck="false"
        onchange={(event) => filter(key, event.currentTarget.value.trim())}
      /></label
    >
  {/each}
  <label class="row"
    ><input
      type="checkbox"
      checked={isWhole}
      onchange={(event) => filter('all', event.currentTarget.checked ? '1' : '')}
    /> Any time</label
  >
</div>
<Problem error={page.error} again={() => page.again()} />
{#if page.value?.records.length}<Records records={page.value.records} />{/if}
{#if before || page.value?.next}
  <div class="row pages">
    {#if before}<button class="btn" onclick={() => filter('', '')}>Newest</button>{/if}
    {#if page.value?.next}<button class="btn" onclick={() => route.set({ before: page.value?.next ?? '' }, true)}
        >Older</button
      >{/if}
  </div>
{/if}

<style>
  .filters {
    display: flex;
    flex-wrap: wrap;
    align-items: end;
    gap: 8px 12px;
    margin-bottom: 12px;
  }
  .filters .field {
    flex: 1 1 140px;
    max-width: 230px;
  }
  .filters .row {
    min-height: 30px;
  }
  .pages {
    margin-top: 12px;
  }
</style>
