<!-- Which rule has acted, and on which reading. The hub leaves out a source that the reader may not see. -->
<script lang="ts">
  import type { Entry } from '../lib/events';
  import { device } from '../lib/route.svelte';
  import { session } from '../lib/session.svelte';
  import { display, short } from '../lib/text';
  import { time } from '../lib/time.svelte';
  import { isObject } from '../lib/twin';

  let { action }: { action: Entry } = $props();
  const { rule, on, source, readings, readingTime, readingOffset, causeShard } = $derived(action.document);
  const values = $derived(
    Object.entries(isObject(readings) ? readings : {})
      .map(([name, value]) => `${name} ${display(value)}`)
      .join(', '),
  );
</script>

<span>
  Rule {#if session.scope}{rule}{:else}<a href="/rules/{encodeURIComponent(String(rule))}">{rule}</a>{/if}: the
  condition {on === 'clear' ? 'ended' : 'began'}{#if typeof source === 'string'}{' on '}<a
      class="mono"
      href={device(source.split('/')[0] ?? source)}>{short(source, 60)}</a
    >{/if}{#if typeof readingOffset === 'number'}{' with '}<a
      href="/messages/{causeShard ?? action.message.shard}:{readingOffset}">{short(values, 160) || 'a message'}</a
    >{' at '}{time(Date.parse(String(readingTime)), 'exact')}{/if}.
  {#if action.document.because}It has no reading: silence caused it, or the rules have restarted since the sample.{/if}
</span>

<style>
  span {
    overflow-wrap: anywhere;
  }
  a {
    text-decoration: underline;
    text-underline-offset: 3px;
  }
</style>
