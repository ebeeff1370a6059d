<!-- The methods of the JSON API. One of them is shown with its fields, and can be called. -->
<script lang="ts">
  import { DOCUMENT, methodsOf, only, read, type Method } from '../api/document';
  import { hub } from '../lib/hub.svelte';
  import { Loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { counted } from '../lib/text';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const api = new Loaded(read);
  // For the examples.
  const devices = new Loaded((signal) =>
    hub.queries.queryDevices({ query: 'SELECT deviceId FROM devices', pageSize: 1 }, { signal }),
  );
  let token = $state('');
  let search = $state('');
  let failure = $state.raw<unknown>();

  const idOf = ({ service, name }: Method) => `${service}/${name}`;
  const methods = $derived(api.value ? methodsOf(api.value) : []);
  const found = $derived(methods.filter((it) => idOf(it).toLowerCase().includes(search.trim().toLowerCase())));
  const services = $derived([...new Set(found.map(({ service }) => service))].sort());
  const chosen = $derived(methods.find((it) => idOf(it) === route.get('method')));
  const isMissing = $derived(route.get('method') && !chosen);

  /** It reads the state only after the import, so a change of that state does not discard what was typed. */
  async function explore(element: Element) {
    const { show } = await import('../api/explorer');
    const [whole, method] = [api.value, chosen];
    if (!whole || !method) return;
    const spec = () => only(whole, method, JSON.parse(devices.value?.rows[0] ?? '{}').deviceId ?? '');
    await show(element, spec, method.isStream ? undefined : () => token.trim());
    failure = undefined;
  }
</script>

<Head
  answer={!api.value
    ? api.error
      ? 'The methods of the API are unknown.'
      : ''
    : `${isMissing ? 'There is no such method. ' : ''}The API has ${counted(methods.length, 'method')}.`}
>
  {#snippet detail()}Each is a request with JSON to <code>{location.origin}/api/v1/SERVICE/METHOD</code>.{/snippet}
  {#snippet actions()}
    {#if chosen}<a class="btn" href="/api">All methods</a>{/if}
    <a class="btn" href={DOCUMENT} target="_blank">OpenAPI document</a>
  {/snippet}
</Head>
<Problem error={api.error ?? failure ?? devices.error} />

{#if chosen}
  <h2>{chosen.service}</h2>
  <h3 class="big">{chosen.name}</h3>
  {#if chosen.isStream}
    <p class="note">This method answers with a stream, which may never end. Call it with <code>curl -N</code>.</p>
  {:else}
    <label class="field">Token <input bind:value={token} autocomplete="off" spellcheck="false" /></label>
    <p class="mid">
      An administrator gets one with <code>drover policies token NAME</code>. Calls have the rights of this token, and
      {chosen.isRead ? 'this method changes nothing.' : 'their changes are real.'}
    </p>
  {/if}
  {#key chosen.path}
    <div
      id="explorer"
      class="swagger-ui"
      {@attach (element) => void explore(element).catch((error) => (failure = error))}
    ></div>
  {/key}
{:else if api.value}
  <label class="field">Find a method <input type="search" bind:value={search} /></label>
  <div class="services">
    {#each services as service (service)}
      <div>
        <h2>{service}</h2>
        <ul>
          {#each found.filter((it) => it.service === service) as method (method.path)}
            <li><a href="/api?method={idOf(method)}" title={method.operation.description}>{method.name}</a></li>
          {/each}
        </ul>
      </div>
    {:else}
      <p class="empty">No method has this name.</p>
    {/each}
  </div>
{/if}

<style>
  .field {
    max-width: 560px;
    margin: 12px 0 4px;
  }
  h3 {
    margin-bottom: 12px;
    overflow-wrap: anywhere;
  }
  .services {
    columns: 200px;
    margin-top: 16px;
  }
  .services > div {
    break-inside: avoid;
    padding-bottom: 16px;
  }
  li a {
    color: var(--accent);
    line-height: 24px;
  }
  #explorer {
    max-width: 960px;
  }
</style>
