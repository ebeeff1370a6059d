<!-- The latest value of a reading, in the colour of its alarm. -->
<script lang="ts">
  import type { Source } from '../../lib/series.svelte';
  import Trend from '../../parts/Trend.svelte';
  import { Alarmed } from '../alarmed.svelte';

  let { source, heading }: { source: Source; heading?: string } = $props();
  const alarmed = new Alarmed(() => source);
</script>

<Trend {...source} {heading} alarm={alarmed.alarm} figure />
