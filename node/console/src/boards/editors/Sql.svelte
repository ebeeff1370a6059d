<!-- The saved statement of a tile. A person with a scope cannot list them, and types the name. -->
<script lang="ts">
  import type { EditorProps, SqlTile } from '../../lib/boards';
  import { loaded } from '../../lib/loaded.svelte';
  import { definitions } from '../../lib/rules.svelte';
  import { session } from '../../lib/session.svelte';

  let { tile = $bindable() }: EditorProps<SqlTile> = $props();
  const id = $props.id();
  const saved = loaded(() => (session.scope ? undefined : definitions('statement')));
</script>

<div class="fields">
  <label class="field"
    >Saved statement <input
      class="mono"
      bind:value={tile.statement}
      list={id}
      required
      spellcheck="false"
      autocomplete="off"
    /></label
  >
  <datalist {id}
    >{#each saved.value ?? [] as { name } (name)}<option value={name}></option>{/each}</datalist
  >
</div>
