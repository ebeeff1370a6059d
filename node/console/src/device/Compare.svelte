<!-- What is different between two moments: twin, status, connection and alarms. -->
<script lang="ts">
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { counted, list, short, verb } from '../lib/text';
  import { clock, range, stamp, time } from '../lib/time.svelte';
  import Problem from '../parts/Problem.svelte';
  import TimeField from '../parts/TimeField.svelte';
  import Differences from './Differences.svelte';

  let { subject }: { subject: Subject } = $props();
  const opened = clock.read();
  const created = $derived(subject.log?.findLast(({ kind }) => kind.startsWith('create'))?.at ?? 0);
  // Unless the address says otherwise: the chosen time, or the beginning of a live range, against now.
  const first = $derived(Date.parse(route.get('first')) || range.at || Math.max(opened - range.span, created));
  const second = $derived(Date.parse(route.get('second')) || 0);
  const compared = loaded(
    (signal) =>
      subject.log &&
      hub.past.compareDevice(
        {
          deviceId: subject.id,
          moduleId: subject.module,
          from: stamp(first),
          until: second ? stamp(second) : undefined,
        },
        { signal },
      ),
  );
  const choose = (name: string) => (at: number) => route.set({ [name]: new Date(at).toISOString() });
</script>

<section>
  <div class="row">
    <TimeField label="Compare" at={first} set={choose('first')} />
    <TimeField label="with" at={second || compared.at || opened} set={choose('second')} />
    {#if second}<button type="button" class="btn bare" onclick={() => route.set({ second: '' })}
        >Compare with now</button
      >{/if}
  </div>
  <Problem error={compared.error} />
  {#if compared.value && !compared.error}
    {@const { differences, unknown } = compared.value}
    <h2>
      {differences.length
        ? `${counted(differences.length, 'value')} ${verb(differences.length, 'is', 'are')} different.`
        : 'No differences.'}
    </h2>
    <Differences all={differences} before={time(first, 'exact')} after={second ? time(second, 'exact') : 'Now'} />
    {#if unknown.length}<p class="dim">No longer retained: {short(list(unknown, 8))}.</p>{/if}
  {/if}
</section>

<style>
  section {
    max-width: 900px;
  }
  .row {
    flex-wrap: wrap;
    align-items: end;
    margin: 16px 0 24px;
  }
</style>
