<!-- The updated devices against the others, for each signal of the gate. -->
<script lang="ts">
  import { SOAK, type Campaign, type Comparison } from '../lib/campaigns.svelte';
  import { capital } from '../lib/text';
  import { parseDuration } from '../lib/time.svelte';
  import { percent } from '../lib/versions.svelte';

  let { campaign }: { campaign: Campaign } = $props();
  /** A signal that no device has, such as a battery, is left out. */
  const comparisons = $derived(campaign.gate.filter(({ updated }) => updated.devices));
  const rate = ({ affected, devices }: Comparison['updated']) => (devices ? affected / devices : 0);
  /** One scale for all bars. It magnifies rare signals, but only as far as a single device stays a short bar. */
  const most = $derived(
    Math.min(
      1,
      Math.max(
        0.1,
        ...comparisons.flatMap(({ updated, others }) => [rate(updated), rate(others), 8 / updated.devices]),
      ),
    ),
  );
</script>

<section aria-labelledby="gate">
  <h2 id="gate">Updated devices against the others</h2>
  {#if comparisons.length}
    {#each comparisons as { signal, updated, others, evidencePercent, sentence }, i (i)}
      <div class="signal" class:harm={evidencePercent >= 100}>
        <div class="name">
          <h3>{capital(signal)}</h3>
          <p class="verdict">
            {evidencePercent >= 100
              ? 'Harm found'
              : evidencePercent
                ? `Evidence of harm: ${evidencePercent} %`
                : 'No sign of harm'}
          </p>
        </div>
        <div class="groups">
          {#each Object.entries({ Updated: updated, Others: others }) as [group, share] (group)}
            <span class="dim">{group}</span>
            <span class="track"
              ><i
                class:updated={share === updated}
                class:some={share.affected}
                style:width="{(100 * rate(share)) / most}%"
              ></i>{percent(share.affected, share.devices)}</span
            >
          {/each}
          <p class="mid">{capital(sentence)}.</p>
        </div>
      </div>
    {/each}
    <p class="dim foot">
      The gate stops the campaign at 100 % evidence, when chance no longer explains the difference.
    </p>
  {:else}
    <p class="mid foot">
      {parseDuration(campaign.plan.soak ?? SOAK) === 0
        ? 'Without a soak time, the gate is off.'
        : campaign.hasEnded || campaign.isWithdrawing
          ? 'No devices were compared.'
          : 'The comparison begins shortly after the first device runs the new version.'}
    </p>
  {/if}
</section>

<style>
  h2 {
    margin-bottom: 6px;
  }
  .signal {
    display: grid;
    grid-template-columns: 184px minmax(0, 1fr);
    gap: 4px 16px;
    padding: 12px 0;
    border-top: 1px solid var(--line);
    overflow-wrap: anywhere;
  }
  h3 {
    font-size: 13px;
    font-weight: 500;
  }
  .verdict {
    color: var(--ink3);
  }
  .harm h3,
  .harm .verdict,
  .harm .mid {
    color: var(--ink);
    font-weight: 600;
  }
  .groups {
    display: grid;
    grid-template-columns: 56px minmax(0, 1fr);
    gap: 0 10px;
    align-items: center;
  }
  .groups p {
    grid-column: 1 / -1;
    margin-top: 4px;
  }
  .track {
    display: flex;
    align-items: center;
    gap: 8px;
    margin-right: 52px;
    white-space: nowrap;
    border-left: 1px solid var(--edge);
  }
  i {
    flex: none;
    height: 10px;
    background: var(--edge);
    border-radius: 0 2px 2px 0;
  }
  .some {
    min-width: 2px;
  }
  .updated {
    background: var(--accent);
  }
  .foot {
    padding-top: 8px;
    border-top: 1px solid var(--line);
  }
  .dim.foot {
    font-size: 12px;
  }
  @media (max-width: 620px) {
    .signal {
      grid-template-columns: minmax(0, 1fr);
    }
    .name {
      display: flex;
      justify-content: space-between;
      gap: 12px;
    }
  }
</style>
