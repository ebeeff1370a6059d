<!-- The name of the page, the other pages of its section, and its page of the manual. -->
<script lang="ts">
  import { ACCOUNT, type Page, type Section } from '../pages';

  let { sections, here }: { sections: Section[]; here: Page | undefined } = $props();
</script>

<nav aria-label="Section">
  {#each sections as { name, pages } (name)}
    <ul hidden={!here || !pages.includes(here)}>
      {#each pages as page (page.path)}<li>
          <a href={page.path} aria-current={page === here ? 'page' : undefined}>{page.name}</a>
        </li>{/each}
    </ul>
  {/each}
  {#if here === ACCOUNT}<b>{ACCOUNT.name}</b>{/if}
  <a class="btn bare" href="/console/manual/{here?.manual ?? 'index.html'}" target="_blank">Manual</a>
</nav>

<style>
  nav {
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
  b {
    display: block;
    padding: 4px 0;
    border-bottom: 2px solid transparent;
    font-size: 15px;
    font-weight: 600;
  }
  li a {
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
    b {
      font-size: 13px;
    }
  }
</style>
