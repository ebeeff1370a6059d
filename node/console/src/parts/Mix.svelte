<!-- What the devices of a search are made of, by one attribute. A part can be pressed: the search then has only that. -->
<script lang="ts">
  import { ask } from '../lib/ask';
  import { loaded } from '../lib/loaded.svelte';
  import { matching, statement } from '../lib/query';
  import { count, display, short } from '../lib/text';

  interface Props {
    title: string;
    /** The path in a query, such as `tags.area`. */
    path: string;
    where: string;
    /** Grows when the devices have changed. */
    version: number;
    choose: (condition: string) => void;
  }
  let { title, path, where, version, choose }: Props = $props();
  const SHOWN = 12;

  const groups = loaded(async (signal) => {
    void version;
    const { rows } = await ask<{ value?: unknown; n: number }>(
      statement(`${path} AS value, COUNT() AS n`, where, `GROUP BY ${path}`),
      signal,
    );
    return rows.sort((a, b) => b.n - a.n);
  });
  const shown = $derived((groups.value ?? []).slice(0, SHOWN));
  const say = (value: unknown) =>
    value === undefined
      ? 'none'
      : value === 'Connected'
        ? 'connected'
        : value === 'Disconnected'
          ? 'not connected'
          : short(display(value));
  const only = (value: unknown) => (value === undefined ? `NOT IS_DEFINED(${path})` : matching(path, value));
</script>

<div class="mix">
  <h2>{title}</h2>
  <div class="parts">
    {#each shown as { value, n }, i (i)}
      <button
        type="button"
        class:odd={value === 'Disconnected'}
        style:flex-grow={n}
        title="{say(value)}: {count(n)}"
        aria-label="Only {title} {say(value)}, {count(n)}"
        onclick={() => choose(only(value))}
      ></button>
    {/each}
  </div>
  <p class="cut">
    {#each shown.slice(0, 3) as { value, n }, i (i)}<span>{say(value)} <span class="dim">{count(n)}</span></span>{/each}
  </p>
</div>

<style>
  .mix {
    min-width: 0;
  }
  h2 {
    font-weight: 500;
    color: var(--ink3);
    font-size: 12px;
  }
  /* The bar is thin, but each part can be hit on 24 px. */
  .parts {
    display: flex;
    gap: 2px;
    height: 24px;
    margin: -3px 0 -1px;
  }
  button {
    flex: 1 1 0;
    min-width: 3px;
    border: 0;
    padding: 0;
    cursor: pointer;
    background: linear-gradient(var(--quiet), var(--quiet)) center / 100% 10px no-repeat;
    border-radius: 2px;
  }
  button:hover {
    background-image: linear-gradient(var(--accent), var(--accent));
  }
  .odd {
    background-image: linear-gradient(var(--ink2), var(--ink2));
  }
  p {
    font-size: 12px;
    color: var(--ink2);
  }
  p > span {
    margin-right: 10px;
  }
</style>
