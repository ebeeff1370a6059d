<!-- An editor, and beside it what its draft makes of stored messages or of one that a person enters. A trial changes nothing. -->
<script lang="ts">
  import { ConnectError } from '@connectrpc/connect';
  import type { Snippet } from 'svelte';

  import type { TriedMessage } from '../gen/drover/admin/v1/types_pb';
  import { hub } from '../lib/hub.svelte';
  import { loaded } from '../lib/loaded.svelte';
  import { route } from '../lib/route.svelte';
  import { body, count, counted, short, verb } from '../lib/text';
  import { clock, ms, range, SECOND, stamp, time } from '../lib/time.svelte';
  import Problem from '../parts/Problem.svelte';

  interface Props {
    name: string;
    /** A draft of the type; empty for the one in effect. */
    document: string;
    codec?: { name: string; document: string };
    /** Another one repeats the trial. */
    version?: string;
    /** The device whose messages are tried. */
    deviceId?: string;
    /** It gets the hub's refusal of the draft, and the results. */
    children: Snippet<[string, TriedMessage[]]>;
  }
  let { name, document, codec, version, deviceId = $bindable(route.get('device')), children }: Props = $props();
  const PAUSE = 0.4 * SECOND,
    LIMIT = 100;
  let source = $state<'stored' | 'text' | 'hex'>('stored');
  let topic = $state('');
  let payload = $state('');
  let port = $state<number | null>(null);

  function given(): Uint8Array {
    if (source === 'text') return new TextEncoder().encode(payload);
    const digits = payload.replace(/\s/g, '');
    if (!/^(?:[\da-f]{2})*$/i.test(digits)) throw new Error('enter two hex digits for each byte');
    return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
  }
  const tried = loaded(async (signal) => {
    void version;
    const messages = source === 'stored' ? [] : [{ topic, payload: given(), port: port ?? undefined }];
    const request = {
      name,
      document,
      codecs: codec ? [codec] : [],
      messages,
      deviceId: deviceId.trim(),
      from: stamp((range.at || clock.read()) - range.span),
      limit: LIMIT,
    };
    // While somebody types, only the last draft is tried.
    await new Promise((done) => setTimeout(done, PAUSE));
    signal.throwIfAborted();
    return await hub.types.tryType(request, { signal });
  });
  const urgency = ({ error, changed }: TriedMessage) => (error ? 2 : Number(changed));
  const results = $derived([...(tried.value?.messages ?? [])].sort((a, b) => urgency(b) - urgency(a)));
  const summary = $derived.by(() => {
    if (!results.length)
      return 'No stored message in this range. Choose a longer range or a device, or enter a message.';
    const failed = results.filter(({ error }) => error).length,
      changed = results.filter(({ changed }) => changed).length;
    const failures = `${failed ? count(failed) : 'None'} ${verb(failed || 1, 'fails', 'fail')}`;
    return `${counted(results.length, 'message')} tried. ${failures}${results[0]?.enqueued ? `, and ${changed ? count(changed) : 'none'} would change` : ''}.`;
  });
</script>

<div class="two">
  <div>
    {@render children(tried.error ? ConnectError.from(tried.error).rawMessage : '', tried.value?.messages ?? [])}
  </div>
  <section aria-label="Trial">
    <div class="row">
      <label class="field grow"
        >Try it on
        <select bind:value={source}
          ><option value="stored">Stored messages</option><option value="text">A text</option><option value="hex"
            >Bytes in hex</option
          ></select
        >
      </label>
      <label class="field grow"
        >Of the device <input
          class="mono"
          bind:value={deviceId}
          spellcheck="false"
          placeholder="Any of this type"
        /></label
      >
    </div>
    {#if source !== 'stored'}
      <div class="row">
        <label class="field grow">Topic <input class="mono" bind:value={topic} spellcheck="false" /></label>
        <label class="field port"
          >fPort <input type="number" min="0" max="255" bind:value={port} placeholder="1" /></label
        >
      </div>
      <label class="field"
        >Payload <textarea class="mono" rows="2" bind:value={payload} spellcheck="false"></textarea></label
      >
    {/if}
    <Problem error={tried.error} />
    {#if tried.value && !tried.error}
      {#each tried.value.failedExamples as failure, i (i)}<p class="note">
          <b>An example fails.</b>
          {short(failure, 400)}
        </p>{/each}
      <p role="status">
        <b>{summary}</b>{#if tried.value.truncated}{' '}<span class="mid">The range has more.</span>{/if}
      </p>
      <ul>
        {#each results as result, i (i)}
          <li>
            <p class="row">
              <code class="grow cut">{short(result.topic)}</code>
              {#if result.changed}<span class="pill">changes</span>{/if}
              {#if result.enqueued}<span class="dim">{time(ms(result.enqueued) ?? 0, 'exact')}</span>{/if}
            </p>
            <dl>
              <dt>Payload</dt>
              <dd class="mono">{short(body(result.payload))}</dd>
              {#if result.error}<dt>Error</dt>
                <dd><b>{short(result.error, 400)}</b></dd>{/if}
              {#if result.readings}<dt>Readings</dt>
                <dd class="mono">{short(result.readings, 400)}</dd>{/if}
              {#if result.computed}<dt>Formulas</dt>
                <dd class="mono">{short(result.computed, 400)}</dd>{/if}
              {#if result.reported}<dt>Reported</dt>
                <dd class="mono">{short(result.reported, 400)}</dd>{/if}
              {#if !result.error && !result.readings && !result.reported}<dt>Result</dt>
                <dd>
                  {result.row === undefined
                    ? 'No up row fits.'
                    : `Up row ${result.row + 1} fits, and gives no readings.`}
                </dd>{/if}
            </dl>
          </li>
        {/each}
      </ul>
    {/if}
  </section>
</div>

<style>
  .two {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 420px), 1fr));
    gap: 20px 40px;
    align-items: start;
  }
  .two > * {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 10px;
    overflow-wrap: anywhere;
  }
  .two > div :global(.editor) {
    max-height: 70dvh;
  }
  .port {
    width: 80px;
  }
  li {
    padding: 6px 0;
    border-top: 1px solid var(--line);
  }
  dl {
    display: grid;
    grid-template-columns: 64px minmax(0, 1fr);
    gap: 0 12px;
  }
  dt {
    color: var(--ink3);
    font-size: 12px;
  }
  b {
    font-weight: 600;
  }
</style>
