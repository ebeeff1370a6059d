<!-- The role, the scope and the right to see keys, of a user or of a group. -->
<script lang="ts">
  import { completeTags } from '../lib/completion';
  import { ROLES, seesKeys, type Rights } from './users';

  let { rights = $bindable() }: { rights: Rights } = $props();
  const isAdministrator = $derived(rights.role === 'administrator');
</script>

<label class="field"
  >Role <select bind:value={rights.role}
    >{#each ROLES as [role] (role)}<option>{role}</option>{/each}</select
  ></label
>
<label class="field"
  >Scope <input
    class="mono"
    bind:value={rights.scope}
    use:completeTags
    disabled={isAdministrator}
    spellcheck="false"
    placeholder={isAdministrator ? 'none' : "none, or tags.site = 'north'"}
  /></label
>
<label class="row"
  ><input
    type="checkbox"
    disabled={isAdministrator}
    bind:checked={() => seesKeys(rights), (sees) => (rights.deviceKeys = sees)}
  /> Sees device keys</label
>

<style>
  .row {
    min-height: 30px;
    align-self: end;
  }
</style>
