<!-- A rule as a sentence with fields. What the hub does not understand is marked where it is. -->
<script lang="ts">
  import { acts, hasAction, hasEnd, named, naming, targetsOf } from '../lib/actions';
  import { SEVERITIES } from '../lib/alarm';
  import type { Mistake } from '../lib/backtest.svelte';
  import { inRule } from '../lib/condition';
  import { hasTrigger, SOURCES, type Draft } from '../lib/rules.svelte';
  import { hoursOf, isScheduled } from '../lib/schedule';
  import { session } from '../lib/session.svelte';
  import { short } from '../lib/text';
  import Days from '../parts/Days.svelte';
  import Editor from '../parts/Editor.svelte';
  import Action from './Action.svelte';
  import Devices from './Devices.svelte';
  import Geofence from './Geofence.svelte';
  import { targets } from './targets.svelte';

  interface Props {
    draft: Draft;
    mistake: Mistake | undefined;
    isNew: boolean;
    /** Whether a field of an action is incomplete or outside its limits. */
    isFlawed: boolean;
    /** Names of readings, for completion. */
    readings: string[];
    attributes: string[];
  }
  let { draft = $bindable(), isFlawed = $bindable(), mistake, isNew, readings, attributes }: Props = $props();
  const FUNCTIONS = ["for '5m'", 'missing(', 'changed(', 'avg(', 'min(', 'max(', 'count(', 'rate('];
  const WATCHED: Record<string, string> = {
    telemetry: 'telemetry',
    'twin-changes': 'twin changes',
    lifecycle: 'lifecycle events',
    connections: 'connection events',
    commands: 'command events',
  };
  let isMore = $state(false);
  const hasMore = $derived(
    isMore ||
      draft.alarm === 'none' ||
      Boolean(
        draft.escalateAfter || draft.groupBy || draft.staleAfter || isScheduled(draft) || draft.source !== 'telemetry',
      ),
  );

  const hasAlarm = $derived(draft.alarm !== 'none');
  const watched = $derived(named(draft.devices));
  const known = targets(() => draft);
  const inputs = $derived(new Set([...known.inputs, draft.toInput].filter(Boolean)));
  const flawed = $state({ raise: false, end: false });
  const showsEnd = $derived(hasAction(draft) || hasEnd(draft) || Boolean(draft.to || draft.toInput) || flawed.end);
  $effect(() => void (isFlawed = flawed.raise || flawed.end));

  // `4/h` as two fields.
  const most = $derived(/^\s*(\d*)\s*\/\s*([mhd])/.exec(draft.atMost));
  const limit = (count: string, unit: string) => (draft.atMost = count ? `${count}/${unit}` : '');
  const at = (member: string) => (mistake?.member === member ? (mistake.at ?? 0) : undefined);
</script>

{#snippet wrong(member: string)}{#if mistake?.member === member}<p class="wrong" role="alert">
      {mistake.problem}
    </p>{/if}{/snippet}

<div class="say">
  {#if isNew}
    <label for="name">Name</label>
    <div>
      <input
        id="name"
        class="input"
        bind:value={draft.name}
        maxlength="64"
        pattern="[A-Za-z0-9._\-]+"
        spellcheck="false"
        placeholder="too-warm"
      />{@render wrong('name')}
    </div>
  {/if}
  <span>When</span>
  <div>
    <Editor
      bind:text={draft.when}
      language="query"
      line
      label="Alarm condition"
      hint="temperature > 8 for '5m'"
      names={[...readings.map(inRule), ...FUNCTIONS]}
      wrong={at('when')}
    />{@render wrong('when')}
    <Geofence bind:when={draft.when} />
  </div>
  <span>on</span>
  <div class="stack">
    {#if watched}<div>
        <Devices
          ids={watched}
          change={(ids) => (draft.devices = naming(ids))}
          label="Watch a device"
          from="the watched devices"
          hint="Pick a device to watch"
          assets
        />
      </div>{/if}
    <Editor
      bind:text={draft.devices}
      language="query"
      line
      label="Watched devices, as a condition"
      hint="all devices, or: tags.kind = 'truck'"
      names={attributes}
      wrong={at('devices')}
    />{@render wrong('devices')}
  </div>
  <span>until</span>
  <div>
    <Editor
      bind:text={draft.until}
      language="query"
      line
      label="Clear condition"
      hint="the condition is false"
      names={[...readings.map(inRule), ...FUNCTIONS]}
      wrong={at('until')}
    />{@render wrong('until')}
    {#if hasEnd(draft) && draft.when.trim() && !draft.until.trim()}<p class="dim help">
        Leave a gap, such as above 90 until below 70. Otherwise a value near the limit switches back and forth.
      </p>{/if}
  </div>
  <label for="alarm">{hasAlarm ? 'raise a' : 'raise'}</label>
  <div>
    <div class="row">
      <select id="alarm" class="input short" bind:value={draft.alarm}
        >{#each Object.values(SEVERITIES) as name (name)}<option>{name}</option>{/each}<option value="none"
          >no alarm</option
        ></select
      >
      {#if hasAlarm}
        <label for="text">alarm:</label>
        <input id="text" class="input" bind:value={draft.text} maxlength="512" placeholder="Cargo is warming up" />
      {:else}<span class="dim">The rule only acts. A failed action still raises an alarm.</span>{/if}
    </div>
    {@render wrong('alarm')}{@render wrong('text')}
    {#if hasAlarm}
      <p class="dim help">The text can show readings and tags, as in <code>{'Lift: {alert.msg}'}</code>.</p>
      <label class="help"
        ><input
          type="checkbox"
          bind:checked={() => Boolean(draft.perEvent), (isOn) => (draft.perEvent = isOn ? 'true' : '')}
        />
        One alarm for each different text, until it is acknowledged</label
      >{@render wrong('perEvent')}
    {:else}<p class="dim help">
        To switch by the clock alone, leave the condition empty, and choose days and hours below.
      </p>
    {/if}
  </div>
  {#if hasAlarm}
    <label for="advice">Advice</label>
    <div>
      <textarea
        id="advice"
        class="input"
        rows="2"
        bind:value={draft.advice}
        maxlength="512"
        placeholder="Recommended action for operators"
      ></textarea>
    </div>
  {/if}
  <span>Control</span>
  <div class="stack">
    {#if inputs.size}
      <select
        class="input"
        aria-label="Control an input of the asset"
        bind:value={draft.toInput}
        onchange={() => draft.toInput && (draft.to = '')}
      >
        <option value="">the devices that I pick</option>
        {#each inputs as input (input)}<option value={input}>the devices of the input {input}</option>{/each}
      </select>
    {/if}
    {#if !draft.toInput}<div>
        <Devices
          ids={targetsOf(draft)}
          change={(ids) => (draft.to = ids.join('\n'))}
          label="Control a device"
          from="the controlled devices"
          hint="the watched device, or pick another"
        />
      </div>{/if}
    {@render wrong('to')}{@render wrong('toInput')}
  </div>
  <span>Then</span>
  <div>
    <Action
      bind:command={draft.command}
      bind:desired={draft.desired}
      bind:isFlawed={flawed.raise}
      offers={known.offers}
    />
    {@render wrong('command')}{@render wrong('desired')}
  </div>
  <!-- It is only hidden, so that it keeps fields that are not complete yet. -->
  <span hidden={!showsEnd}>At end</span>
  <div hidden={!showsEnd}>
    <Action
      bind:command={draft.clearCommand}
      bind:desired={draft.clearDesired}
      bind:isFlawed={flawed.end}
      offers={known.offers}
      isEnd
    />
    {@render wrong('onClear')}
  </div>
  {#if hasAction(draft) || draft.atMost}
    <label for="most">at most</label>
    <div class="row">
      <input
        id="most"
        class="input figure"
        type="number"
        min="1"
        max="1000"
        value={most?.[1] ?? ''}
        oninput={(event) => limit(event.currentTarget.value, most?.[2] ?? 'h')}
      />
      <label for="unit">times</label>
      <select
        id="unit"
        class="input short"
        value={most?.[2] ?? 'h'}
        onchange={(event) => limit(most?.[1] ?? '12', event.currentTarget.value)}
        ><option value="m">a minute</option><option value="h">an hour</option><option value="d">a day</option></select
      >
      {@render wrong('atMost')}
    </div>
    {#if hasEnd(draft)}
      <span></span>
      <p class="dim help">Beyond that, each action waits ten seconds, and an alarm reports it.</p>
    {:else if !draft.atMost}
      <span></span>
      <p class="dim help">
        Without a number, actions beyond 12 an hour wait up to ten seconds, and an alarm reports it.
      </p>
    {/if}
  {/if}
  {#if hasMore && (hasAlarm || draft.escalateAfter || draft.groupBy)}
    <label for="after">After</label>
    <div class="row">
      <input id="after" class="input figure" bind:value={draft.escalateAfter} placeholder="30m" spellcheck="false" />
      <label for="to">escalate to</label>
      <select id="to" class="input short" bind:value={draft.escalateTo}
        >{#each Object.values(SEVERITIES) as name (name)}<option>{name}</option>{/each}</select
      >
    </div>
    {@render wrong('escalation')}
    <span>Group by</span>
    <div>
      <Editor
        bind:text={draft.groupBy}
        language="query"
        line
        label="Group alarms by"
        hint="no groups, or: tags.site"
        names={attributes}
      />{@render wrong('group')}
    </div>
    {#if draft.groupBy}
      <label for="least">if</label>
      <div class="row">
        <input id="least" class="input figure" bind:value={draft.groupAtLeast} inputmode="numeric" placeholder="3" />
        <label for="wait">fail within</label>
        <input id="wait" class="input figure" bind:value={draft.groupWait} placeholder="30s" spellcheck="false" />
      </div>
    {/if}
  {/if}
  {#if hasMore}
    <span>Only on</span>
    <Days bind:days={draft.days} />
    <label for="from">from</label>
    <div class="row">
      <input id="from" class="input figure" bind:value={draft.hoursFrom} placeholder="00:00" spellcheck="false" />
      <label for="end">until</label>
      <input id="end" class="input figure" bind:value={draft.hoursUntil} placeholder="24:00" spellcheck="false" />
    </div>
    <label for="skip">not on</label>
    <input
      id="skip"
      class="input"
      bind:value={draft.skipDates}
      placeholder="dates, such as 2027-12-24, 2027-12-25"
      spellcheck="false"
    />
    {#if isScheduled(draft)}
      <label for="outside">Applies</label>
      <select id="outside" class="input" bind:value={draft.outside}
        ><option value="">at these times</option><option value="true">at all other times</option></select
      >
      <label for="zone">in zone</label>
      <div>
        <div class="row">
          <input id="zone" class="input" bind:value={draft.zone} placeholder={session.zone} spellcheck="false" />
          <label for="tag">or that of tag</label>
          <input id="tag" class="input" bind:value={draft.zoneTag} placeholder="timezone" spellcheck="false" />
        </div>
        {@render wrong('schedule')}
      </div>
    {/if}
    <span>Values</span>
    <div>
      <div class="row">
        <label for="stale">expire after</label><input
          id="stale"
          class="input figure"
          bind:value={draft.staleAfter}
          placeholder="1h"
          spellcheck="false"
        />
      </div>
      {@render wrong('staleAfter')}
    </div>
    <label for="source">Source</label>
    <div>
      <select id="source" class="input" bind:value={draft.source}
        >{#each SOURCES as name (name)}<option value={name}>{WATCHED[name]}</option>{/each}</select
      >
    </div>
  {:else}
    <span></span>
    <div>
      <button type="button" class="btn bare" onclick={() => (isMore = true)}
        >More: escalation, groups, schedule, expiry, events</button
      >
    </div>
  {/if}
</div>
{#if hasAction(draft) && hasTrigger(draft)}
  <p class="note words">
    {draft.when.trim() ? `When ${short(draft.when.trim(), 160)}` : `At the start of ${hoursOf(draft)}`}{watched?.length
      ? ` on ${short(watched.join(' or '), 120)}`
      : ''}, the rule {acts(draft)}.
    {#if draft.until.trim()}It ends when {short(draft.until.trim(), 160)}.{/if}
  </p>
{/if}

<style>
  .stack {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 4px;
  }
  .help {
    font-size: 12px;
    line-height: 17px;
    margin-top: 4px;
  }
  .words {
    margin-top: 12px;
    overflow-wrap: anywhere;
  }
  .say {
    display: grid;
    grid-template-columns: 64px minmax(0, 1fr);
    gap: 8px 10px;
    align-items: start;
  }
  .say > :is(span, label) {
    font-size: 16px;
    line-height: 32px;
    white-space: nowrap;
  }
  .row label {
    white-space: nowrap;
    font-size: 16px;
  }
  .row {
    flex-wrap: nowrap;
  }
  .input {
    min-height: 32px;
  }
  .short {
    width: auto;
    flex: none;
    font-weight: 600;
    color: var(--accent);
  }
  .figure {
    width: 64px;
    text-align: center;
    flex: none;
    font-weight: 600;
    color: var(--accent);
  }
  .wrong {
    color: var(--t1);
    font-size: 12px;
    line-height: 17px;
    margin-top: 4px;
    overflow-wrap: anywhere;
  }
  .btn.bare {
    white-space: normal;
    text-align: left;
  }
  @media (max-width: 620px) {
    .row {
      flex-wrap: wrap;
    }
  }
</style>
