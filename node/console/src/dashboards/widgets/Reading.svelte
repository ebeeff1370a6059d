<!-- A figure, or a chart of one or several readings. -->
<script lang="ts">
  import type { ChartWidget, FigureWidget, WidgetProps } from '../../lib/dashboards';
  import Trend from '../../parts/Trend.svelte';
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

{#if sources.length > 1}<Lines {sources} heading={widget.label} {height} />
{:else if sources[0]}<Trend {...sources[0]} heading={widget.label} figure={widget.show === 'figure'} {height} />{/if}
