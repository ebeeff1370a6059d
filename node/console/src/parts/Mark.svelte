<!-- An alarm by its shape: filled while nobody has it, an outline when somebody has, dashed if it ended before. -->
<script lang="ts">
  import { BANG, SEVERITIES, SHAPES, type Severity, type State } from '../lib/alarm';

  let {
    severity,
    state = 'new',
    size = 16,
    label = true,
  }: { severity: Severity; state?: State; size?: number; label?: boolean } = $props();
  const STATES: Record<State, string> = {
    new: 'not acknowledged',
    had: 'acknowledged',
    back: 'cleared without acknowledgement',
  };
</script>

<svg
  style:--fill="var(--s{severity})"
  style:--edge="var(--t{severity})"
  class:full={state === 'new'}
  class:dashed={state === 'back'}
  width={size}
  height={size}
  viewBox="-1 -1 20 20"
  role={label ? 'img' : undefined}
  aria-label={label ? `${SEVERITIES[severity]}, ${STATES[state]}` : undefined}
  aria-hidden={!label}
>
  <path d={SHAPES[severity]} />
  {#if severity === 1}<path class="bang" d={BANG} />{/if}
</svg>

<style>
  svg {
    flex: none;
    display: block;
  }
  path {
    fill: none;
    stroke: var(--edge);
    stroke-width: 2;
    stroke-linejoin: round;
  }
  .full path {
    fill: var(--fill);
    stroke-width: 1;
  }
  .dashed path {
    stroke-dasharray: 3 2.4;
  }
  path.bang {
    fill: var(--edge) !important;
    stroke: none;
  }
  .full path.bang {
    fill: #fff !important;
  }
  :global(.solid) path {
    fill: #fff;
    stroke: #fff;
  }
  :global(.solid) path.bang {
    fill: var(--solid) !important;
  }
</style>
