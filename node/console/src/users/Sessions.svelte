<!-- Where users are signed in. -->
<script lang="ts">
  import { reason } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { session } from '../lib/session.svelte';
  import { count } from '../lib/text';
  import { ms, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';
  import { sessions } from './users';

  /** `user`: only the sessions of this user. */
  let { user = '' }: { user?: string } = $props();
  const ROWS_MAX = 500;
  const found = loaded(async (signal) => (await sessions.listSessions({ user }, { signal })).sessions.reverse());
  let said = $state('');

  async function end(id: string) {
    try {
      await sessions.endSessions({ id });
      said = 'The session was ended.';
    } catch (error) {
      said = reason(error);
    }
    found.again();
  }
</script>

<Problem error={found.error} again={() => found.again()} />
{#if said}<p class="note" role="status">{said}</p>{/if}
{#if found.value?.length}
  <div class="scroll">
    <table>
      <thead
        ><tr
          >{#if !user}<th>User</th>{/if}<th>Client</th><th>Address</th><th>Signed in</th><th>Expires</th><td></td></tr
        ></thead
      >
      <tbody
        >{#each found.value.slice(0, ROWS_MAX) as each (each.id)}
          <tr>
            {#if !user}<td><b>{each.user}</b></td>{/if}
            <td
              >{each.client}{#if each.id === session.id}{' '}<span class="pill">this browser</span>{/if}</td
            ><td><code>{each.address}</code></td>
            <td>{time(ms(each.created) ?? 0)}</td><td class="mid">{time(ms(each.expires) ?? 0)}</td>
            <td class="num"><Act needs="service-read" bare past press={() => end(each.id)}>End session</Act></td>
          </tr>
        {/each}</tbody
      >
    </table>
  </div>
  {#if found.value.length > ROWS_MAX}<p class="dim">
      {count(found.value.length - ROWS_MAX)} older sessions are not shown. <code>drover sessions list</code> shows all.
    </p>{/if}
{:else if found.value}
  <p class="empty">No user is signed in. Sessions of access policies are not listed: they end with the policy's key.</p>
{/if}

<style>
  .note {
    margin-top: 12px;
  }
  b {
    font-weight: 600;
  }
</style>
