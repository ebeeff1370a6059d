<!-- The version that a device runs, and its part in the latest campaign. -->
<script lang="ts">
  import { ask } from '../lib/ask';
  import type { Subject } from '../lib/device.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted, statement } from '../lib/query';
  import { capital, short } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import { stateOf, type Update } from '../lib/update';

  let { subject }: { subject: Subject } = $props();
  // Each change of the twin or of an update is an entry of the log.
  const changed = $derived(
    subject.log?.findLast(({ source }) => source === 'firmware' || source === 'twin-changes')?.key,
  );
  const found = loaded(
    (signal) => (
      void changed,
      ask<{ firmware?: Update & { version?: string; hardware?: string } }>(
        statement('firmware', `deviceId = ${quoted(subject.id)}`),
        signal,
      )
    ),
  );
  const firmware = $derived(found.error ? undefined : found.value?.rows[0]?.firmware);
</script>

{#if firmware?.version || firmware?.campaign}
  <section aria-label="Firmware">
    <h2>Firmware</h2>
    <p class="row">
      <span class="grow"
        >{#if firmware.version}Version <span class="mono">{firmware.version}</span>{:else}No version reported{/if}</span
      >
      {#if firmware.hardware}<span class="dim cut">{short(firmware.hardware, 40)}</span>{/if}
    </p>
    {#if firmware.campaign}
      <p class="row">
        <span class="grow">
          <a href="/firmware/{encodeURIComponent(firmware.campaign)}">{firmware.campaign}</a>, phase {firmware.phase}:
          {stateOf(firmware)}{#if firmware.target && firmware.target !== firmware.version}{' '}<span class="mid"
              >(to <span class="mono">{firmware.target}</span>)</span
            >{/if}
          {#if firmware.detail}<span class="mid detail">{capital(firmware.detail)}</span>{/if}
        </span>
        {#if firmware.changed}<span class="dim">{time(Date.parse(firmware.changed))}</span>{/if}
      </p>
    {/if}
  </section>
{/if}

<style>
  section {
    margin-bottom: 20px;
  }
  h2 {
    line-height: 28px;
    margin-bottom: 6px;
  }
  p {
    align-items: baseline;
    padding: 6px 0;
    border-top: 1px solid var(--line);
    overflow-wrap: anywhere;
  }
  a {
    text-decoration: underline;
    text-decoration-color: var(--edge);
    text-underline-offset: 3px;
  }
  .detail {
    display: block;
  }
</style>
