<!-- A drawing at the largest size that fits. Its content is placed on it in percent. -->
<script lang="ts">
  import { Code } from '@connectrpc/connect';
  import type { Snippet } from 'svelte';

  import { codeOf } from '../../lib/hub.svelte';
  import { loaded } from '../../lib/loaded.svelte';
  import Problem from '../../parts/Problem.svelte';
  import { drawing, isOnWhite } from './image.svelte';

  interface Props {
    name: string;
    /** In px, at most. */
    height: number;
    children: Snippet;
  }
  let { name, height, children }: Props = $props();
  const asked = $derived(name),
    found = loaded((signal) => drawing(asked, signal));
  const image = $derived(found.error ? undefined : found.value);
  const ratio = $derived(image?.naturalHeight ? image.naturalWidth / image.naturalHeight : 2);
  let paper = $state<HTMLElement>();
  $effect(() => (image ? paper?.replaceChildren(image) : undefined));
</script>

{#if codeOf(found.error) === Code.NotFound}<p class="note">
    There is no drawing {name}. Edit the widget to upload one.
  </p>
{:else if found.error}<Problem error={found.error} again={() => found.again()} />
{:else if image}
  <div class="sheet" style:width="min(100%, {height * ratio}px)" style:aspect-ratio={ratio}>
    <div
      class="paper"
      class:white={isOnWhite(image)}
      role="img"
      aria-label="The drawing {name}"
      bind:this={paper}
    ></div>
    {@render children()}
  </div>
{:else}<div style:height="{height}px"></div>{/if}

<style>
  .sheet {
    position: relative;
    margin-inline: auto;
    background: var(--panel);
    isolation: isolate;
  }
  .paper,
  .paper :global(img) {
    position: absolute;
    inset: 0;
    width: 100%;
    height: 100%;
    border-radius: 8px;
    pointer-events: none;
    user-select: none;
  }
  .paper {
    background: #fff;
    color-scheme: light;
  }
  /* The white of a drawing becomes the colour of the page. */
  .white {
    mix-blend-mode: multiply;
  }
  :global([data-theme='dark']) .white {
    filter: invert(1) hue-rotate(180deg);
    mix-blend-mode: screen;
  }
</style>
