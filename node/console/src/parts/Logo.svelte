<script lang="ts">
  import { session } from '../lib/session.svelte';
</script>

<!-- Only ever as an image: browsers run no script in one. -->
{#if session.brand.logo}<img src={session.brand.logo} alt="" />{:else}<svg
    width="22"
    height="22"
    viewBox="0 0 22 22"
    fill="var(--accent)"
    aria-hidden="true"
    ><path d="M1 2h4v4H1zM7 5.5h4v4H7zM13 9h4v4h-4zM7 12.5h4v4H7zM1 16h4v4H1z" /><path
      d="M1 9h4v4H1z"
      opacity=".35"
    /></svg
  >{/if}

<style>
  img {
    flex: none;
    height: 28px;
    max-width: 64px;
    object-fit: contain;
  }
  svg {
    flex: none;
  }
</style>
