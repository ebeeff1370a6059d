<!-- Parts of the device that connect by themselves. Each has the same page as a device. -->
<script lang="ts">
  import type { Module } from '../gen/drover/admin/v1/modules_pb';
  import { ask } from '../lib/ask';
  import { hub, reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { quoted } from '../lib/query';
  import { device } from '../lib/route.svelte';
  import { ms, range } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Age from '../parts/Age.svelte';
  import Problem from '../parts/Problem.svelte';

  let { id, modules: present, changed }: { id: string; modules: Module[] | undefined; changed: () => void } = $props();
  let name = $state('');
  let failure = $state('');
  const earlier = loaded(
    (signal) =>
      range.moment &&
      ask<{ moduleId: string; connectionState?: string }>(
        `SELECT moduleId, connectionState FROM devices.modules WHERE deviceId = ${quoted(id)}`,
        signal,
      ),
  );
  const modules = $derived(
    range.at
      ? earlier.value?.rows.map(({ moduleId, connectionState }) => ({
          moduleId,
          connected: connectionState === 'Connected',
          lastActivity: undefined,
        }))
      : present,
  );

  async function add() {
    try {
      await hub.modules.createModule({ deviceId: id, moduleId: name.trim() });
      [name, failure] = ['', ''];
    } catch (error) {
      failure = reason(error);
    }
    changed();
  }
</script>

<Problem error={range.at && earlier.error} />
{#if modules?.length}
  <div class="scroll">
    <table>
      <thead><tr><th>Module</th><th>Connection</th><th class="num">Last seen</th></tr></thead>
      <tbody>
        {#each modules as module (module.moduleId)}
          <tr>
            <td
              ><a class="mono" href="{device(id)}?module={encodeURIComponent(module.moduleId)}">{module.moduleId}</a
              ></td
            >
            <td
              ><span class={module.connected ? 'on' : 'off'}></span>
              {module.connected ? 'connected' : 'not connected'}</td
            >
            <td class="num"
              >{#if range.isLive}<Age at={ms(module.lastActivity)} />{/if}</td
            >
          </tr>
        {/each}
      </tbody>
    </table>
  </div>
{:else if modules}<p class="empty">
    No modules. A module is a part of a device with its own keys, twin and commands.
  </p>{/if}
<div class="row">
  <input
    class="input mono"
    bind:value={name}
    maxlength="128"
    placeholder="New module name"
    aria-label="New module name"
    spellcheck="false"
  />
  <Act needs="registry-write" press={add} off={name.trim() ? '' : 'Enter a name first.'}>Add module</Act>
</div>
{#if failure}<p class="note" role="alert">{failure}</p>{/if}

<style>
  .row {
    margin-top: 16px;
  }
  .input {
    width: 240px;
    min-width: 0;
  }
  .note {
    margin-top: 12px;
  }
</style>
