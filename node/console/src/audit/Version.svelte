<!-- One earlier version of a definition: how it was changed, and the way back to it. -->
<script lang="ts">
  import { reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { indented } from '../lib/text';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';
  import { audit, OPEN_KINDS } from './audit';

  let { kind, name, version, restored }: { kind: string; name: string; version: bigint; restored: () => void } =
    $props();

  const VIEWS = { change: 'What was changed', restoration: 'What restoring changes', document: 'Document' };
  /** A longer text would block the page. */
  const LINES_MAX = 2_000;
  let view = $state<keyof typeof VIEWS>('change');
  let secrets = $state<Record<string, string>>({});
  let refused = $state('');
  const found = loaded((signal) => audit.getVersion({ kind, name, version }, { signal }));
  const lines = $derived(
    found.value
      ? (view === 'document' ? indented(found.value.document) : found.value[view])
          .split('\n')
          .filter(Boolean)
          .slice(view === 'document' ? 0 : 2)
      : [],
  );
  const off = $derived(
    !found.value?.restoration
      ? 'The present definition equals this version.'
      : found.value.missingSecrets.some((path) => !secrets[path])
        ? 'Enter the secrets first.'
        : '',
  );

  async function restore() {
    try {
      await audit.restoreVersion({ kind, name, version, secrets, ifMatch: found.value?.etag });
      restored();
    } catch (error) {
      refused = reason(error);
      found.again();
    }
  }
</script>

<Problem error={found.error} again={() => found.again()} />
{#if found.value}
  <section class="panel" aria-label="Version {version}">
    <div class="tabs">
      {#each Object.entries(VIEWS) as [key, label] (key)}<button
          aria-current={view === key || undefined}
          onclick={() => (view = key as typeof view)}>{label}</button
        >{/each}
    </div>
    {#if lines.length}
      <pre>{#each lines.slice(0, LINES_MAX) as line, i (i)}<svelte:element
            this={view === 'document' ? 'span' : line[0] === '+' ? 'ins' : line[0] === '-' ? 'del' : 'span'}
            >{line}</svelte:element
          >{/each}</pre>
      {#if lines.length > LINES_MAX}<p class="mid">
          The rest is too long to show. Use <code>drover versions diff {kind} {name} {version}</code>.
        </p>{/if}
    {:else}<p class="mid">No differences.</p>{/if}
    {#if found.value.restoration}
      {#each found.value.missingSecrets as path (path)}<label class="field"
          >Secret: {path} <input type="password" autocomplete="off" bind:value={secrets[path]} /></label
        >{/each}
    {/if}
    {#if refused}<p class="note" role="alert">{refused}</p>{/if}
    <div class="row">
      <Act needs={OPEN_KINDS.includes(kind) ? 'service-connect' : 'cluster-admin'} go press={restore} {off}
        >Restore version {version}</Act
      >
      <span class="mid">{off || 'Versions contain no secrets. The present ones are kept.'}</span>
    </div>
  </section>
{/if}

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 12px;
  }
  pre {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  pre > :global(*) {
    display: block;
    padding: 0 8px;
    color: var(--ink2);
    text-decoration: none;
  }
  pre > :global(ins) {
    background: var(--wash);
    color: var(--ink);
    font-weight: 600;
  }
  pre > :global(del) {
    background: var(--sunk);
    color: var(--ink);
  }
  .field {
    max-width: 420px;
  }
  .row {
    flex-wrap: wrap;
  }
</style>
