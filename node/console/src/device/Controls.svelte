<!-- The forms for the settings and the commands that the device's type declares. -->
<script lang="ts">
  import type { Subject } from '../lib/device.svelte';
  import type { Model } from '../lib/model';
  import { session } from '../lib/session.svelte';
  import { range } from '../lib/time.svelte';
  import Order from './Order.svelte';
  import Setting from './Setting.svelte';

  let { subject, model }: { subject: Subject; model: Model } = $props();
  const settings = $derived(Object.entries(model.desired));
  const commands = $derived(Object.entries(model.commands));
  const lacks = $derived(session.lacks('service-operate'));
  const disabled = $derived(Boolean(lacks) || !range.isLive);
</script>

{#if settings.length && subject.twin}
  <section aria-label="Settings">
    <h2>Settings</h2>
    {#if lacks}<p class="dim">{lacks}</p>{/if}
    <div>
      {#each settings as [name, schema] (name)}<Setting
          {subject}
          twin={subject.twin}
          {name}
          {schema}
          {disabled}
        />{/each}
    </div>
  </section>
{/if}
{#if commands.length && range.isLive && !session.isViewer}
  <section aria-label="Actions">
    <h2>Actions</h2>
    <div>
      {#each commands as [name, command] (name)}<Order {subject} {name} {command} {disabled} />{/each}
    </div>
  </section>
{/if}

<style>
  section {
    margin-bottom: 24px;
  }
  div {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(100%, 280px), 1fr));
    gap: 20px 40px;
    margin-top: 6px;
  }
</style>
