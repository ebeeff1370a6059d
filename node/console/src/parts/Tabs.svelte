<!-- The name of the page, the other pages of its section, and its page of the manual. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { SvelteSet } from 'svelte/reactivity';

  import { ACCOUNT, type Page, type Section } from '../pages';

  let { sections, here }: { sections: Section[]; here: Page | undefined } = $props();
  /** The pages that have left More, because the hub uses them. */
  const used = new SvelteSet<Page>();
  /** The section whose More is open. */
  let opened = $state('');
  const isFolded = (page: Page, section: string) =>
    Boolean(page.isUsed) && !used.has(page) && page !== here && opened !== section;

  // The shell passes `here` anew with each change of the address. This changes only with the page.
  const current = $derived(here);
  $effect(() => {
    const section = sections.find(({ pages }) => current && pages.includes(current));
    untrack(() => {
      // After an error, the page stays under More.
      for (const page of section?.pages.filter((page) => !used.has(page)) ?? [])
        page.isUsed?.().then(
          (isUsed) => isUsed && used.add(page),
          () => {},
        );
    });
  });
</script>

<nav aria-label="Section">
  {#each sections as { name, pages } (name)}
    <ul hidden={!here || !pages.includes(here)}>
      {#each pages as page (page.path)}<li hidden={isFolded(page, name)}>
          <a href={page.path} aria-current={page === here ? 'page' : undefined}>{page.name}</a>
        </li>{/each}
      {#if pages.some((page) => isFolded(page, name))}<li>
          <button aria-label="Show more pages" onclick={() => (opened = name)}>More</button>
        </li>{/if}
    </ul>
  {/each}
  {#if here === ACCOUNT}<b>{ACCOUNT.name}</b>{/if}
  <a class="btn bare" href="/console/manual/{here?.manual ?? 'index.html'}" target="_blank">Manual</a>
</nav>

<style>
  nav {
    flex: 1 1 auto;
    display: flex;
    align-items: center;
    gap: 12px;
    min-height: 48px;
    padding: 0 20px 0 4px;
    min-width: 0;
  }
  ul:not([hidden]) {
    display: flex;
    flex-wrap: wrap;
    gap: 0 18px;
  }
  li a,
  button,
  b {
    display: block;
    padding: 4px 0;
    border-bottom: 2px solid transparent;
    font-size: 15px;
    font-weight: 600;
  }
  button {
    border-width: 0 0 2px;
    background: none;
    cursor: pointer;
  }
  li a,
  button {
    color: var(--ink2);
    font-weight: 500;
  }
  li [aria-current] {
    color: var(--ink);
    border-color: var(--ink);
    font-weight: 600;
  }
  .btn {
    margin-left: auto;
  }
  @media (max-width: 760px) {
    nav {
      min-height: 40px;
      padding: 0 12px;
    }
    ul:not([hidden]) {
      column-gap: 12px;
    }
    li a,
    button,
    b {
      font-size: 13px;
    }
  }
</style>
