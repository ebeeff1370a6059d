<!-- Says that somebody has seen some alarms. -->
<script lang="ts">
  import type { Alarm } from '../lib/alarm';
  import { alarms } from '../lib/alarms.svelte';
  import { reason } from '../lib/hub.svelte';
  import Act from '../parts/Act.svelte';

  let { all, go = false, failed }: { all: Alarm[]; go?: boolean; failed: (why: string) => void } = $props();

  async function acknowledge() {
    failed('');
    try {
      for (const alarm of all) await alarms.handle(alarm, { case: 'acknowledge', value: true });
    } catch (error) {
      failed(reason(error));
    }
  }
</script>

<Act needs="service-operate" {go} press={acknowledge}>Acknowledge{all.length > 1 ? ` ${all.length}` : ''}</Act>
