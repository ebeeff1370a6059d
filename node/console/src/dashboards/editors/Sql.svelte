<!-- The saved statement of a widget. A person with a scope cannot list them, and types the name. -->
<script lang="ts">
  import type { EditorProps, SqlWidget } from '../../lib/dashboards';
  import { loaded } from '../../lib/loaded.svelte';
  import { definitions } from '../../lib/rules.svelte';
  import { session } from '../../lib/session.svelte';

  let { widget = $bindable() }: EditorProps<SqlWidget> = $props();
  const id = $props.id();
  const saved = loaded(() => (session.scope ? undefined : definitions('statement')));
</script>

<div class="fields">
  <label class="field"
    >Saved statement <input
      class="mono"
      bind:value={widget.statement}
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
