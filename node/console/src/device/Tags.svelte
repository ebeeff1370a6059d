<!-- The tags of a twin as fields. Only the changed ones are sent, so it keeps what others have changed meanwhile. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import Sheet from '../assets/Sheet.svelte';
  import type { Subject } from '../lib/device.svelte';
  import { hub } from '../lib/hub.svelte';
  import { tagName, tagPatch, tagRows, type TagRow } from '../lib/tags';
  import { parse } from '../lib/twin';
  import TagFields from '../parts/TagFields.svelte';
  import MoveNote from './MoveNote.svelte';

  let { subject, asJson, close }: { subject: Subject; asJson: () => void; close: () => void } = $props();
  const before = untrack(() => tagRows(parse(subject.twin?.tags)));
  let rows = $state(before.length ? structuredClone(before) : [{ name: '', text: '' }]);
  const without = (all: TagRow[], others: TagRow[]) =>
    all.filter(({ name, text }) => !others.some((other) => other.name === name && other.text === text));
  const changed = $derived(
    [...without(rows, before), ...without(before, rows)].map(({ name }) => tagName(name).split('.')[0] ?? ''),
  );

  async function save() {
    const tags = tagPatch(before, rows);
    if (tags !== '{}') await hub.twins.patchTwin({ deviceId: subject.id, moduleId: subject.module, tags });
    subject.changed();
    close();
  }
</script>

<Sheet label="Tags" action="Save tags" {save} {close}>
  <TagFields bind:rows><button type="button" class="btn bare" onclick={asJson}>Edit as JSON</button></TagFields>
  <MoveNote {subject} {changed} />
</Sheet>
