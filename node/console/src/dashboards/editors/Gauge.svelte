<!-- The reading of a gauge, its ends and its shape. -->
<script lang="ts">
  import type { EditorProps, GaugeWidget } from '../../lib/dashboards';
  import Bounds from './Bounds.svelte';
  import Source from './Source.svelte';

  let { widget = $bindable(), chosen }: EditorProps<GaugeWidget> = $props();
</script>

<div class="fields"><Source source={widget} {chosen} /></div>
<div class="fields">
  <Bounds bind:min={widget.min} bind:max={widget.max} required />
  <label class="field"
    >Shape
    <select bind:value={() => (widget.bar ? 'bar' : 'arc'), (shape) => (widget.bar = shape === 'bar' || undefined)}>
      <option value="arc">Arc</option>
      <option value="bar">Bar, for a tank</option>
    </select>
  </label>
</div>
