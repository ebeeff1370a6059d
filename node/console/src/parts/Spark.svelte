<!-- The course of a reading, as small as a word. -->
<script lang="ts">
  import { drawable } from '../lib/scale';
  import type { Bucket } from '../lib/series.svelte';

  let { buckets, from, until, limit }: { buckets: Bucket[]; from: number; until: number; limit?: number } = $props();
  const WIDTH = 110,
    HEIGHT = 22;
  const scale = $derived.by(() => {
    const means = [...buckets.map(({ mean }) => mean), ...(limit === undefined ? [] : [limit])].map(drawable),
      low = Math.min(...means),
      high = Math.max(...means);
    return (value: number) =>
      high > low ? HEIGHT - 4 - ((drawable(value) - low) / (high - low)) * (HEIGHT - 8) : HEIGHT / 2;
  });
  const path = $derived.by(() => {
    const y = scale;
    const x = (at: number) => 1 + ((at - from) / (until - from)) * (WIDTH - 2);
    return buckets.map(({ start, mean }, i) => `${i ? 'L' : 'M'}${x(start).toFixed(1)} ${y(mean).toFixed(1)}`).join('');
  });
</script>

<svg viewBox="0 0 {WIDTH} {HEIGHT}" width={WIDTH} height={HEIGHT} aria-hidden="true"
  >{#if limit !== undefined}<line x1="0" x2={WIDTH} y1={scale(limit)} y2={scale(limit)} />{/if}<path d={path} /></svg
>

<style>
  svg {
    display: block;
  }
  line {
    stroke: var(--limit, var(--ink3));
    stroke-width: 1;
  }
  path {
    fill: none;
    stroke: var(--heard);
    stroke-width: 1.2;
    stroke-linejoin: round;
    stroke-linecap: round;
  }
</style>
