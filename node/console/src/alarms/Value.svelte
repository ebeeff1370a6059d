<!-- The reading that an alarm is about, live. -->
<script lang="ts">
  import type { Alarm } from '../lib/alarm';
  import { Measured } from '../lib/measured.svelte';
  import type { Rule } from '../lib/rules.svelte';
  import { short } from '../lib/text';

  let { alarm, rule, big = false }: { alarm: Alarm; rule: Rule | undefined; big?: boolean } = $props();
  const measured = new Measured(
    () => alarm,
    () => rule,
  );
</script>

{#if measured.main}<span class:big>{short(measured.main.value, 10)}</span>
  <span class="dim">{short(measured.main.unit, 8)}</span>{/if}
