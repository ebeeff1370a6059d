<!-- How each page begins: with the name of its subject, and below it with its answer, in a sentence. -->
<script lang="ts">
  import { getContext, type Snippet } from 'svelte';

  import { session } from '../lib/session.svelte';
  import { short } from '../lib/text';

  interface Props {
    /** The name of the page is the default. */
    name?: string;
    /** Empty while the page loads. A form has none. */
    answer?: string;
    detail?: Snippet;
    actions?: Snippet;
  }
  let { name, answer, detail, actions }: Props = $props();
  const page = getContext<() => string | undefined>('page');
  const heading = $derived(short(name || page() || '', 130));
  let hasAnswered = false;
  /** The detail explains the answer, so it waits for the first one. */
  const showsDetail = $derived((hasAnswered ||= answer !== ''));
</script>

<svelte:head><title>{heading}, {session.brand.name || session.hub}</title></svelte:head>

<header>
  <div class="grow">
    <h1>{heading}</h1>
    {#if answer !== undefined}<p class="answer" aria-live="polite">
        {#if answer}{#each answer.split(/(?<=\.) /) as sentence, i (i)}{i ? ' ' : ''}<span class="sentence"
              >{sentence}</span
            >{/each}{:else}<span class="wait"></span>{/if}
      </p>{/if}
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
  .answer {
    margin-top: 2px;
    font-size: 16px;
    line-height: 22px;
    overflow-wrap: anywhere;
  }
  :global(.wall) .answer {
    font-size: 22px;
    line-height: 28px;
  }
  .sub {
    color: var(--ink2);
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
