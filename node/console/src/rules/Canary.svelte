<!-- What a canary has decided so far, and where the stable version would have decided otherwise. -->
<script lang="ts">
  import { alarms } from '../lib/alarms.svelte';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { device } from '../lib/route.svelte';
  import type { Draft, Rule } from '../lib/rules.svelte';
  import { count, counted, short } from '../lib/text';
  import { ms, SECOND, time } from '../lib/time.svelte';
  import Act from '../parts/Act.svelte';
  import Problem from '../parts/Problem.svelte';

  let { rule, back }: { rule: Rule; back: (stable: Draft) => Promise<void> } = $props();
  const LISTED = 5;
  const compared = loaded((signal) => hub.alarms.compareRule({ name: rule.name }, { signal, timeoutMs: 30 * SECOND }));
  // A new alarm of the rule asks again, at most every few seconds.
  const isStale = $derived(
    compared.at > 0 && alarms.all.some((each) => each.rule === rule.name && each.raised > compared.at - SECOND),
  );
  $effect(() => {
    void compared.at;
    const timer = isStale ? setTimeout(() => compared.again(), 3 * SECOND) : undefined;
    return () => clearTimeout(timer);
  });
</script>

<div class="note">
  <Problem error={compared.error} />
  {#if compared.value}
    {@const { candidate, present, rest, difference } = compared.value}
    <p>
      <b>The canary has raised {counted(Number(candidate?.alarmCount), 'alarm')} since {time(rule.changed)}.</b>
      {#if present}The stable version would have raised {count(Number(present.alarmCount))} on the same devices.{/if}
      On the other devices, the canary would have raised {count(Number(rest?.alarmCount))}.
    </p>
    {#each [{ who: 'canary', only: difference?.onlyCandidate }, { who: 'stable version', only: difference?.onlyPresent }] as { who, only } (who)}
      {#if present && only?.length}
        <p>
          Raised only by the {who}:
          {#each only.slice(-LISTED).reverse() as { deviceId, raised }, i (i)}{i ? ', ' : ''}<a
              class="mono"
              href={device(deviceId)}>{short(deviceId, 40)}</a
            >
            at {time(ms(raised) ?? 0)}{/each}{only.length > LISTED
            ? `, and ${count(only.length - LISTED)} earlier`
            : ''}.
        </p>
      {/if}
    {/each}
  {/if}
  <p class="row">
    <button type="button" class="btn" onclick={() => compared.again()}>Refresh</button>
    {#if rule.stable}{@const { stable } = rule}<Act needs="service-connect" press={() => back(stable)}>Roll back</Act
      >{/if}
  </p>
</div>

<style>
  .note {
    display: grid;
    gap: 8px;
    margin-bottom: 14px;
  }
  .row {
    flex-wrap: wrap;
  }
  a {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
