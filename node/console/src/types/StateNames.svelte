<!-- The names of a reading's values, one on each line: `true = Open`. -->
<script lang="ts">
  import { untrack } from 'svelte';

  let { states = $bindable() }: { states?: Record<string, string> } = $props();
  let text = $state(
    untrack(
      () =>
        states &&
        Object.entries(states)
          .map((pair) => pair.join(' = '))
          .join('\n'),
    ),
  );

  /** A line without a name stays in the document, so that the hub's error names it. */
  function take(typed: string) {
    const pairs = typed
      .split('\n')
      .filter((line) => line.trim())
      .map((line) => {
        const sign = line.includes(' = ') ? ' = ' : '=',
          [value = '', ...name] = line.split(sign);
        return [value.trim(), name.join(sign).trim()] as const;
      });
    [text, states] = [typed, pairs.length ? Object.fromEntries(pairs) : undefined];
  }
  const focusIfNew = (field: HTMLElement) => void (text || field.focus());
</script>

{#if typeof text === 'string'}
  <label class="field whole"
    >States, one on each line
    <textarea rows="3" bind:value={() => text ?? '', take} placeholder={'true = Open\nfalse = Closed'} use:focusIfNew
    ></textarea>
  </label>
{:else}<button type="button" class="btn bare" onclick={() => (text = '')}>Add states</button>{/if}
