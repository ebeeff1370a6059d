<!-- How each page begins: with its answer, in a sentence. It is also the title of the tab, and what screen readers say. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { session } from '../lib/session.svelte';

  interface Props {
    answer: string;
    detail?: Snippet;
    actions?: Snippet;
  }
  let { answer, detail, actions }: Props = $props();
  let hasAnswered = false;
  /** The detail explains the answer, so it waits for the first one. */
  const showsDetail = $derived((hasAnswered ||= Boolean(answer)));
</script>

<svelte:head><title>{answer ? `${answer}, ${session.brand.name || session.hub}` : session.title}</title></svelte:head>

<header>
  <div class="grow">
    <h1 aria-live="polite">
      {#if answer}{#each answer.split(/(?<=\.) /) as sentence, i (i)}{i ? ' ' : ''}<span class="sentence"
            >{sentence}</span
          >{/each}{:else}<span class="wait"></span>{/if}
    </h1>
    {#if detail}<p class="sub">
        {#if showsDetail}{@render detail()}{:else}&nbsp;{/if}
      </p>{/if}
  </div>
  {#if actions}<div class="row actions">{@render actions()}</div>{/if}
</header>

<style>
  header {
    display: flex;
    align-items: flex-start;
    gap: 12px;
    margin-bottom: 16px;
  }
  .sub {
    color: var(--ink2);
    font-size: 14px;
    margin-top: 2px;
    overflow-wrap: anywhere;
  }
  /* A line breaks between sentences, if it can. */
  .sentence {
    display: inline-block;
  }
  .actions {
    flex: none;
    max-width: 100%;
  }
  /* Nothing for 300 ms, then a line of the final size. */
  .wait {
    display: inline-block;
    width: min(420px, 60vw);
    height: 16px;
    border-radius: 4px;
    background: var(--sunk);
    animation: late 0.1s 0.3s backwards;
  }
  @keyframes late {
    from {
      opacity: 0;
    }
  }
  @media (max-width: 760px) {
    h1 {
      font-size: 18px;
      line-height: 24px;
    }
    header {
      flex-wrap: wrap;
    }
    header > .grow {
      flex-basis: 100%;
    }
    .actions {
      flex-wrap: wrap;
    }
  }
</style>
