<!-- A figure, or a chart of one or several readings. -->
<script lang="ts">
  import type { ChartWidget, FigureWidget, WidgetProps } from '../../lib/dashboards';
  import Trend from '../../parts/Trend.svelte';
  import Figure from './Figure.svelte';
  import Lines from './Lines.svelte';

  let { widget, chosen, height }: WidgetProps<ChartWidget | FigureWidget> = $props();
  const sources = $derived(
    [widget, ...(('lines' in widget && widget.lines) || [])].map(({ device = chosen, module = '', reading }) => ({
      device,
      module,
      name: reading,
    })),
  );
</script>

{#if widget.show === 'figure'}{#if sources[0]}<Figure source={sources[0]} heading={widget.label} />{/if}
{:else if sources.length > 1 || widget.compare}<Lines
    {sources}
    heading={widget.label}
    {height}
    axis={widget}
    compare={widget.compare}
  />
{:else if sources[0]}<Trend {...sources[0]} heading={widget.label} {height} axis={widget} />{/if}
