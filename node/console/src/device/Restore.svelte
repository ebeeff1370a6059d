<!-- Gives a twin the tags and desired properties of the time that is shown, after it has said what that changes. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';

  import type { DeviceThen } from '../gen/drover/admin/v1/past_pb';
  import { codeOf, hub, reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { counted, list, short } from '../lib/text';
  import { range } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';
  import Differences from './Differences.svelte';

  let { earlier, close }: { earlier: DeviceThen; close: () => void } = $props();
  const isRestored = (path: string) => /^(tags|properties\.desired)(\.|$)/.test(path);
  const names = $derived({ deviceId: earlier.deviceId, moduleId: earlier.moduleId });
  let failure = $state('');

  const plan = loaded(async (signal) => {
    const { time: until, twin } = earlier;
    // The ETag comes first: if the twin changes during the comparison, it does not match any more.
    const { etag } = await hub.twins.getTwin(names, { signal });
    const { differences } = await hub.past.compareDevice({ ...names, until }, { signal });
    return {
      request: { ...names, tags: twin?.tags, desired: twin?.desired?.properties, ifMatch: etag },
      differences: differences.filter(({ path }) => isRestored(path)),
    };
  });
  const unknown = $derived(earlier.unknown.filter(isRestored));
  const off = $derived(
    unknown.length
      ? `No longer retained: ${short(list(unknown))}. Choose a later time.`
      : plan.value?.differences.length
        ? ''
        : 'Tags and desired properties have not changed.',
  );

  async function restore() {
    try {
      if (plan.value) await hub.twins.replaceTwin(plan.value.request);
      close();
      range.live();
    } catch (error) {
      failure =
        codeOf(error) === Code.Aborted
          ? 'The twin changed in the meantime, so nothing was restored. Review the differences and retry.'
          : reason(error);
      plan.again();
    }
  }
</script>

<section class="panel" aria-label="Restore this twin">
  <Problem error={plan.error} />
  <Differences all={plan.value?.differences ?? []} before="Now" after="Restored" />
  {#if failure}<p class="note" role="alert">{failure}</p>{/if}
  <div class="row">
    <span class="mid">{plan.value ? off || 'Reported properties are not changed.' : ''}</span>
    <button type="button" class="btn" onclick={close}>Close</button>
    {#if plan.value}<Act needs="service-connect" go past press={restore} {off}
        >Restore {counted(plan.value.differences.length, 'value')}</Act
      >{/if}
  </div>
</section>

<style>
  section {
    margin-top: 12px;
    padding-top: 8px;
  }
  .row {
    flex-wrap: wrap;
    margin-top: 8px;
  }
  span {
    flex: 1 1 200px;
  }
</style>
