<!-- A text editor for JSON, queries and code. It is loaded only when somebody edits. It lives in a shadow root, because its styles would otherwise
     need an exception in the policy of the page. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { knownTags } from '../lib/completion';
  import { reason } from '../lib/hub.svelte';

  interface Props {
    text: string;
    language: 'json' | 'query' | 'sql' | 'text';
    label: string;
    hint?: string;
    /** As high as a field of one line, until there are more. */
    line?: boolean;
    /** The character where the text is wrong. */
    wrong?: number;
    /** Names that can be completed. */
    names?: string[];
    /** Ctrl Enter. */
    run?: () => void;
  }
  let {
    text = $bindable(),
    language,
    label,
    hint = '',
    line = false,
    wrong,
    names = [],
    run = () => undefined,
  }: Props = $props();
  let box = $state<HTMLElement>();
  let tags: string[] = [];
  let isAsked = false;
  let failure = $state('');
  let loaded = $state.raw<typeof import('../lib/editor')>();
  let editor = $state.raw<ReturnType<typeof import('../lib/editor').edit>>();

  /** Each condition can name a tag. */
  async function askForTags() {
    if (!['query', 'sql'].includes(language) || isAsked) return;
    isAsked = true;
    // SQL quotes other names in its own way.
    tags = [...(await knownTags()).keys()].filter((name) => language === 'query' || /^[\w.]+$/.test(name));
  }

  import('../lib/editor').then(
    (module) => (loaded = module),
    (error: unknown) => (failure = reason(error)),
  );
  $effect(() => {
    if (!box || !loaded) return;
    const root = box.shadowRoot ?? box.attachShadow({ mode: 'open' }),
      { edit } = loaded;
    const made = untrack(() =>
      edit(root, {
        text,
        language,
        line,
        hint,
        label,
        names: () => [...new Set([...names, ...tags])],
        run: () => run(),
        changed: (now) => (text = now),
      }),
    );
    editor = made;
    return () => {
      made.destroy();
      editor = undefined;
    };
  });
  $effect(() => {
    const wanted = text;
    if (editor && editor.state.doc.toString() !== wanted)
      editor.dispatch({ changes: { from: 0, to: editor.state.doc.length, insert: wanted } });
  });
  $effect(() => {
    if (editor) loaded?.mark(editor, wrong);
  });
</script>

<div
  class="editor"
  class:line
  class:wrong={wrong !== undefined}
  data-editor
  bind:this={box}
  onfocusin={askForTags}
></div>
{#if failure}<p role="alert">{failure}</p>{/if}

<style>
  .editor {
    min-height: 64px;
    max-height: 420px;
    overflow: auto;
    border: 1px solid var(--edge);
    border-radius: 8px;
    background: var(--panel);
  }
  .line {
    min-height: 32px;
    border-radius: 6px;
  }
  .wrong {
    border-color: var(--t1);
  }
  .editor:focus-within {
    border-color: var(--accent);
    box-shadow: 0 0 0 1px var(--accent);
  }
</style>
