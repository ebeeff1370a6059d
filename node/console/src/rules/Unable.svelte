<!-- The devices for which a rule cannot fire. Each id asks for its explanation. -->
<script lang="ts">
  import type { RuleReadiness } from '../gen/drover/admin/v1/alarms_pb';
  import { route } from '../lib/route.svelte';
  import { count, short } from '../lib/text';

  let { readiness }: { readiness: RuleReadiness | undefined } = $props();
  const FIRST = 3;
  let showsAll = $state(false);
</script>

{#if readiness?.unable.length}
  {@const { devices, unableCount, partial, unable } = readiness}
  {@const listed = showsAll ? unable : unable.slice(0, FIRST)}
  <div class="note">
    <b>{partial ? 'At least ' : ''}{count(unableCount)} of {count(devices)} cannot fire.</b>
    <ul>
      {#each listed as { deviceId, moduleId, reason }, i (i)}
        {@const device = `${deviceId}${moduleId && `/${moduleId}`}`}
        <li>
          <button type="button" class="mono" title="Explain" onclick={() => route.set({ device })}
            >{short(device, 60)}</button
          >
          {short(reason)}.
        </li>
      {/each}
    </ul>
    {#if listed.length < unable.length}<button type="button" onclick={() => (showsAll = true)}>Show more</button>
    {:else if listed.length < unableCount}And {count(Number(unableCount) - listed.length)} more.{/if}
  </div>
{/if}

<style>
  .note {
    overflow-wrap: anywhere;
    margin-bottom: 14px;
    font-size: 12px;
    line-height: 18px;
  }
  button {
    min-width: 24px;
    min-height: 24px;
    padding: 0;
    border: 0;
    background: none;
    color: var(--accent);
    font-size: inherit;
    text-align: left;
    text-decoration: underline;
    text-underline-offset: 3px;
    cursor: pointer;
  }
</style>
