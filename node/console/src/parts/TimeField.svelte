<!-- A time to type, in the zone that the console shows. -->
<script lang="ts">
  import { clock } from '../lib/time.svelte';

  let { label, at, set }: { label: string; at: number; set: (at: number) => void } = $props();

  function take(text: string) {
    const local = Date.parse(`${text}Z`);
    // A year that is only half typed is before 1970.
    if (local > 0) set(clock.moment(local));
  }
</script>

<label class="field"
  >{label}
  <input
    type="datetime-local"
    step="1"
    required
    value={new Date(at + clock.offset(at)).toISOString().slice(0, 19)}
    onchange={(event) => take(event.currentTarget.value)}
  /></label
>
