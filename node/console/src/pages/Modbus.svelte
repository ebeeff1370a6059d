<!-- The Modbus hosts that the hub polls. Their form is in modbus/, and so is that of a type's register map. -->
<script lang="ts">
  import type { ModbusHost } from '../gen/drover/admin/v1/types_pb';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { count, counted, verb } from '../lib/text';
  import { SECOND } from '../lib/time.svelte';
  import Host from '../modbus/Host.svelte';
  import Units from '../modbus/Units.svelte';
  import Head from '../parts/Head.svelte';
  import Problem from '../parts/Problem.svelte';

  const name = $derived(route.parts[1] ?? '');
  const found = loaded((signal) => hub.types.listModbusHosts({}, { signal }));
  $effect(() => {
    const timer = setInterval(() => document.hidden || found.soon(), 3 * SECOND);
    return () => clearInterval(timer);
  });
  const hosts = $derived(found.value?.hosts ?? []);
  const polled = $derived(hosts.find((host) => host.name === name));

  function summary(of: ModbusHost[]): string {
    const units = of.flatMap((host) => host.units),
      connected = units.filter((unit) => unit.connected).length;
    if (!units.length) return 'There are no units yet.';
    return `${count(connected)} of ${counted(units.length, 'unit')} ${verb(units.length, 'is', 'are')} connected.`;
  }
  const answer = $derived.by(() => {
    if (!found.value) return found.error ? 'The Modbus hosts could not be loaded.' : '';
    return hosts.length ? `${counted(hosts.length, 'host')}. ${summary(hosts)}` : 'No Modbus hosts yet.';
  });
</script>

{#if name || route.query.has('new')}
  {#key name}<Host
      {name}
      {polled}
      summary={polled ? summary([polled]) : found.error ? 'The state of its units is unknown.' : ''}
      changed={() => found.again()}
    />{/key}
{:else}
  <Head {answer}>
    {#snippet detail()}The hub polls pumps, meters and PLCs itself. A device type has the map of their registers.{/snippet}
    {#snippet actions()}<a class="btn" href="/types?new=1&view=registers">New register map</a><a
        class="btn go"
        href="/modbus?new=1">Add a host</a
      >{/snippet}
  </Head>
  <Problem error={found.error} again={() => found.again()} />
  {#if hosts.length}<Units {hosts} />{/if}
{/if}
