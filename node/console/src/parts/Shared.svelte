<!-- Who sees a rule, a dashboard or a geofence. A person without a scope can let all scopes read it. -->
<script lang="ts">
  import { session } from '../lib/session.svelte';

  /** `scope`: the one that owns the definition. */
  let { isShared = $bindable(), scope = '' }: { isShared: boolean; scope?: string } = $props();
</script>

{#if !session.scope && scope}<p class="mid">It belongs to the scope <code>{scope}</code>.</p>
{:else if !session.scope}<label class="row"
    ><input type="checkbox" bind:checked={isShared} /> Share with all scopes</label
  >{/if}
