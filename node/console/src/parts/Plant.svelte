<!-- Every device as a square at its own fixed place: fresh when it was just heard, a ring while it is offline. -->
<script lang="ts">
  import { BANG, SHAPES, stateOf, title as alarmTitle, type Alarm } from '../lib/alarm';
  import type { Area } from '../lib/census';
  import { isOffline, nameOf, type Row } from '../lib/fleet';
  import { live } from '../lib/live.svelte';
  import { device, route } from '../lib/route.svelte';
  import { count } from '../lib/text';
  import { colour, theme } from '../lib/theme.svelte';
  import { clock, SECOND } from '../lib/time.svelte';

  interface Props {
    title: string;
    href: string;
    /** One for each square. */
    rows: Row[];
    /** The distance between two squares. */
    pitch: number;
    area: Area;
    /** The most urgent open alarm of each device. */
    worst: Map<string, Alarm>;
    /** Whether squares light up when their devices send. */
    isLive: boolean;
  }
  let { title, href, rows, pitch, area, worst, isLive }: Props = $props();

  const FADES = 20 * SECOND;
  let canvas = $state<HTMLCanvasElement>();
  let width = $state(0);
  let heard = $state.raw(new Map<string, number>());
  let pointed = $state('');
  const across = $derived(Math.max(1, Math.floor(width / pitch)));
  const { total, offline } = $derived(area);
  const places = $derived(new Map(rows.map(({ deviceId }, i) => [deviceId, i])));
  const wrong = $derived(new Map([...worst].filter(([id]) => places.has(id))));
  const fadedAt = $derived(Math.max(0, ...heard.values()) + FADES);
  // Squares fade once a second, and only while one is fresh.
  const now = $derived(isLive ? Math.min(clock.now, fadedAt) : fadedAt);
  const height = $derived(Math.max(wrong.size ? 18 : 0, Math.ceil(rows.length / across) * pitch));

  $effect(() => live.follow({ senders: isLive }, ({ senders }) => {
    const mine = senders.filter((id) => places.has(id));
    if (!mine.length) return;
    const now = clock.read(), next = new Map([...heard].filter(([, at]) => now - at < FADES));
    for (const id of mine) next.set(id, now);
    heard = next;
  }));

  $effect(() => {
    const context = canvas?.getContext('2d');
    if (!canvas || !context || !width) return;
    void theme.name;
    const ratio = devicePixelRatio || 1;
    [canvas.width, canvas.height] = [width * ratio, height * ratio];
    context.scale(ratio, ratio);
    const place = (i: number): [x: number, y: number] => [(i % across) * pitch, Math.floor(i / across) * pitch];
    rows.forEach((row, i) => wrong.has(row.deviceId) || draw(context, row, ...place(i), now));
    // Alarms are larger than squares, so they come last.
    for (const [id, alarm] of wrong) drawAlarm(context, alarm, ...place(places.get(id) ?? 0));
  });

  function drawAlarm(context: CanvasRenderingContext2D, alarm: Alarm, x: number, y: number) {
    const { severity } = alarm, isFull = stateOf(alarm) === 'new', size = Math.max(14, pitch - 3), shape = new Path2D(SHAPES[severity]), edge = (pitch - 3 - size) / 2;
    context.save();
    context.translate(Math.max(1, Math.min(width - size - 1, x + edge)), Math.max(1, Math.min(height - size - 1, y + edge)));
    context.scale(size / 18, size / 18);
    context.lineJoin = 'round';
    // An edge of the ground sets it apart from the squares around it.
    [context.strokeStyle, context.lineWidth] = [colour('panel'), 5];
    context.stroke(shape);
    context.fillStyle = colour(isFull ? `s${severity}` : 'panel');
    context.fill(shape);
    [context.strokeStyle, context.lineWidth] = [colour(`t${severity}`), isFull ? 1 : 2.5];
    context.stroke(shape);
    context.fillStyle = isFull ? '#fff' : colour('t1');
    if (severity === 1) context.fill(new Path2D(BANG));
    context.restore();
  }

  function draw(context: CanvasRenderingContext2D, row: Row, x: number, y: number, now: number) {
    const size = pitch - Math.max(1, Math.round(pitch / 6));
    if (isOffline(row)) {
      context.strokeStyle = colour('ink');
      context.lineWidth = 1.5;
      context.strokeRect(x + 0.75, y + 0.75, size - 1.5, size - 1.5);
      return;
    }
    if (row.connectionState !== 'Connected') {
      context.strokeStyle = colour(pitch > 9 ? 'edge' : 'quiet');
      context.lineWidth = 1;
      context.strokeRect(x + 0.5, y + 0.5, size - 1, size - 1);
      return;
    }
    context.fillStyle = colour('quiet');
    context.fillRect(x, y, size, size);
    const at = heard.get(row.deviceId);
    if (at === undefined) return;
    context.globalAlpha = Math.max(0, 1 - Math.max(0, now - at) / FADES);
    context.fillStyle = colour('heard');
    context.fillRect(x, y, size, size);
    context.globalAlpha = 1;
  }

  const under = (event: MouseEvent): Row | undefined => rows[Math.floor(event.offsetY / pitch) * across + Math.min(across - 1, Math.floor(event.offsetX / pitch))];
  function point(event: MouseEvent) {
    const row = under(event);
    const alarm = row && wrong.get(row.deviceId);
    pointed = row ? [row.deviceId, nameOf(row.tags), isOffline(row) && 'offline', alarm && alarmTitle(alarm)].filter(Boolean).join(', ') : '';
  }
</script>

<div class="name">
  <h2 class="cut"><a {href}>{title}</a></h2>
  <p class="dim">{count(total)}{#if offline}, <span>{count(offline)} offline</span>{/if}</p>
</div>
<!-- The list of devices has the same for the keyboard. -->
<div class="squares" bind:clientWidth={width} role="img" aria-label="{title}: {total} devices, {offline} offline, {wrong.size} with alarms">
  <canvas
    bind:this={canvas} style:height="{height}px" title={pointed}
    onpointermove={point} onclick={(event) => { const row = under(event); if (row) route.go(row.deviceId ? device(row.deviceId) : href); }}
  ></canvas>
</div>

<style>
  .name { min-width: 0; }
  p { font-size: 12px; line-height: 16px; }
  p span { color: var(--ink); }
  .squares { min-width: 0; padding-top: 3px; }
  canvas { display: block; width: 100%; cursor: pointer; }
</style>
