<!-- The people who may sign in: users, their sessions, and identity providers. -->
<script lang="ts">
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { definitions } from '../lib/rules.svelte';
  import { count, counted, verb } from '../lib/text';
  import Act from '../parts/Act.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';
  import People from '../users/People.svelte';
  import Providers from '../users/Providers.svelte';
  import Sessions from '../users/Sessions.svelte';
  import { parsed, type User } from '../users/users';

  const TABS = [
    ['', 'People'],
    ['sessions', 'Sessions'],
    ['providers', 'Single sign-on'],
  ] as const;
  const users = loaded(async () => (await definitions('user')).map((each) => parsed<User>(each)));
  let people = $state<People>();
  let providers = $state<Providers>();
  const tab = $derived(TABS.find(([part]) => part === route.parts[1])?.[0] ?? '');
  const answer = $derived.by(() => {
    if (!users.value) return users.error ? 'The users could not be loaded.' : '';
    if (!users.value.length) return 'This hub has no users yet.';
    const enabled = users.value.filter(({ document }) => !document.disabled),
      administrators = enabled.filter(({ document }) => document.role === 'administrator').length;
    return `${counted(enabled.length, 'user')} can sign in. ${administrators ? `${count(administrators)} ${verb(administrators, 'is an administrator', 'are administrators')}` : 'None is an administrator'}.`;
  });
</script>

<Head {answer}>
  {#snippet actions()}
    {#if tab === 'providers'}<Act needs="cluster-admin" go past press={() => providers?.edit()}>Add a provider</Act>
    {:else if !tab}<Act needs="cluster-admin" go past press={() => people?.edit()}
        >{users.value?.length === 0 ? 'Add the first administrator' : 'Add a user'}</Act
      >{/if}
  {/snippet}
</Head>
<nav class="tabs" aria-label="Parts of this page">
  {#each TABS as [part, name] (part)}<a
      href="/users{part && `/${part}`}"
      aria-current={part === tab ? 'page' : undefined}>{name}</a
    >{/each}
</nav>
<Problem error={users.error} again={() => users.again()} />
{#if tab === 'sessions'}<Sessions />
{:else if tab === 'providers'}<Providers bind:this={providers} />
{:else}<People bind:this={people} {users} />{/if}
