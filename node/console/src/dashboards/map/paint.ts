// Paints a map's markers and tracks on a canvas. Markers that would cover each other become one cluster, so the work for 10,000
// devices is one pass over them, and a few hundred shapes.
import { byUrgency, type Alarm } from '../../lib/alarm';
import { drawAlarm } from '../../lib/alarm-shape';
import { count, short } from '../../lib/text';
import { colour } from '../../lib/theme.svelte';
import { MINUTE } from '../../lib/time.svelte';
import { fix, type Fix, type Marker } from './positions';

/** Up to this many visible markers have names, and cluster only if they touch. */
const FEW = 60;
/** The size of a cluster's cell in px, among few markers and among many. */
const CELL_FEW = 16,
  CELL_MANY = 56;
/** The keys of cells in two rows differ by this much. */
const ROW = 4_096;
/** The side of a dot, in px. */
const DOT = 2;

export interface Scene {
  markers: Marker[];
  tracks: Map<string, Fix[]>;
  /** The most urgent alarm of each device. */
  alarms: Map<string, Alarm>;
  selected: string;
}

/** In px: the size of the world, and the part of it that is seen. */
export interface View {
  world: number;
  left: number;
  top: number;
  width: number;
  height: number;
}

/** One marker, or several. `x` and `y` are on the canvas. */
export interface Cluster {
  x: number;
  y: number;
  members: Marker[];
}

type Context = CanvasRenderingContext2D;

export function clusters(markers: Marker[], { world, left, top, width, height }: View): Cluster[] {
  const isSeen = ({ x, y }: Marker) =>
    Math.abs(x * world - left - width / 2) < width / 2 + CELL_MANY &&
    Math.abs(y * world - top - height / 2) < height / 2 + CELL_MANY;
  const seen = markers.filter(isSeen),
    cell = seen.length > FEW ? CELL_MANY : CELL_FEW,
    cells = new Map<number, Cluster>();
  // The cells are fixed to the world, so that clusters keep still while the map is dragged.
  const [firstColumn, firstRow] = [Math.floor(left / cell), Math.floor(top / cell)];
  for (const marker of seen) {
    const x = marker.x * world,
      y = marker.y * world,
      key = (Math.floor(y / cell) - firstRow) * ROW + Math.floor(x / cell) - firstColumn;
    let cluster = cells.get(key);
    if (!cluster) cells.set(key, (cluster = { x: 0, y: 0, members: [] }));
    cluster.x += x;
    cluster.y += y;
    cluster.members.push(marker);
  }
  // The centres of neighbouring cells may lie side by side. Those are joined, so that no number covers another.
  const apart = ({ x, y, members }: Cluster, other: Cluster) =>
    Math.abs(x / members.length - other.x / other.members.length) > 0.8 * cell ||
    Math.abs(y / members.length - other.y / other.members.length) > Math.max(12, 0.4 * cell);
  for (const key of [...cells.keys()].sort((a, b) => a - b)) {
    const cluster = cells.get(key),
      into =
        cluster &&
        [1, ROW - 1, ROW, ROW + 1]
          .map((step) => cells.get(key + step))
          .find((other) => other && !apart(cluster, other));
    if (!into) continue;
    Object.assign(into, {
      x: into.x + cluster.x,
      y: into.y + cluster.y,
      members: into.members.concat(cluster.members),
    });
    cells.delete(key);
  }
  return [...cells.values()].map(({ x, y, members }) => ({
    x: x / members.length - left,
    y: y / members.length - top,
    members,
  }));
}

/** The members of clusters as dots. Each is one pixel of a coarse canvas, which takes a fraction of the time of a rectangle. */
export function paintDots(
  canvas: HTMLCanvasElement,
  shown: Cluster[],
  { world, left, top, width, height }: View,
): void {
  const image = new ImageData(Math.ceil(width / DOT), Math.ceil(height / DOT)),
    pixels = new Uint32Array(image.data.buffer);
  const rgb = Number.parseInt(colour('heard').slice(1), 16),
    [dot = 0] = new Uint32Array(Uint8Array.of(rgb >> 16, rgb >> 8, rgb, 255).buffer);
  const { width: columns } = image;
  for (const { members } of shown) {
    for (const { x, y } of members.length > 1 ? members : []) {
      const column = Math.floor((x * world - left) / DOT),
        row = Math.floor((y * world - top) / DOT);
      if (column >= 0 && column < columns) pixels[row * columns + column] = dot;
    }
  }
  resize(canvas, columns, image.height);
  canvas.getContext('2d')?.putImageData(image, 0, 0);
}

export function resize(canvas: HTMLCanvasElement, width: number, height: number): void {
  if (canvas.width !== width || canvas.height !== height) Object.assign(canvas, { width, height });
}

/** Meridians and parallels, for a map without tiles. */
export function paintGrid(context: Context, { world, left, top, width, height }: View): void {
  const least = (110 * 360) / world,
    power = 10 ** Math.floor(Math.log10(least)),
    step = Math.min(45, [1, 2, 5, 10].map((it) => it * power).find((it) => it >= least) ?? least);
  const latitudeAt = (y: number) => (Math.atan(Math.sinh(Math.PI * (1 - (2 * (top + y)) / world))) * 180) / Math.PI,
    longitudeAt = (x: number) => ((left + x) / world) * 360 - 180;
  const between = (from: number, to: number) =>
    Array.from(
      { length: Math.max(0, Math.floor(to / step) - Math.ceil(from / step) + 1) },
      (_, i) => (Math.ceil(from / step) + i) * step,
    );
  const label = (degrees: number, sides: string) =>
    `${Math.abs(degrees).toFixed(Math.max(0, -Math.floor(Math.log10(step))))}° ${sides[Number(degrees < 0)]}`;
  Object.assign(context, { font: `11px ${colour('sans')}`, textAlign: 'left', textBaseline: 'alphabetic' });
  const line = (x: number, y: number, isUpright: boolean, text: string) => {
    context.fillStyle = colour('line');
    context.fillRect(Math.round(x), Math.round(y), isUpright ? 1 : width, isUpright ? height : 1);
    context.fillStyle = colour('ink3');
    if (isUpright || (y > 36 && y < height - 24)) context.fillText(text, x + 6, isUpright ? 15 : y - 5);
  };
  for (const longitude of between(Math.max(-180, longitudeAt(0)), Math.min(180, longitudeAt(width))))
    line(fix(0, longitude).x * world - left, 0, true, label(longitude, 'EW'));
  for (const latitude of between(Math.max(-85, latitudeAt(height)), Math.min(85, latitudeAt(0))))
    line(0, fix(latitude, 0).y * world - top, false, label(latitude, 'NS'));
}

/** A pause of ten times the usual interval is a gap, and is dotted. No line crosses the date line. */
function paintTrack(context: Context, fixes: Fix[], { world, left, top }: View, isFaint: boolean): void {
  const pauses = fixes.slice(1).map(({ at }, i) => at - (fixes[i]?.at ?? at)),
    usual = pauses.toSorted((a, b) => a - b)[pauses.length >> 1] ?? 0;
  const [driven, gaps] = [new Path2D(), new Path2D()];
  fixes.forEach((to, i) => {
    const from = fixes[i - 1],
      isGap = (pauses[i - 1] ?? 0) > Math.max(10 * usual, 2 * MINUTE),
      isJoined = from && Math.abs(to.x - from.x) < 0.5;
    const [x, y] = [to.x * world - left, to.y * world - top];
    driven[isJoined && !isGap ? 'lineTo' : 'moveTo'](x, y);
    if (!isJoined || !isGap) return;
    gaps.moveTo(from.x * world - left, from.y * world - top);
    gaps.lineTo(x, y);
  });
  Object.assign(context, {
    strokeStyle: colour(isFaint ? 'heard' : 'accent'),
    lineWidth: isFaint ? 1.5 : 2,
    lineJoin: 'round',
    lineCap: 'round',
  });
  context.stroke(driven);
  context.setLineDash([1, 5]);
  context.stroke(gaps);
  context.setLineDash([]);
}

function paintRing(context: Context, { x, y, members }: Cluster): void {
  const [width, height] = [widthOf(members) + 10, members.length > 1 ? 26 : 22];
  context.beginPath();
  context.roundRect(Math.round(x - width / 2), Math.round(y - height / 2), width, height, 5);
  Object.assign(context, { fillStyle: colour('wash'), strokeStyle: colour('accent'), lineWidth: 2 });
  context.fill();
  context.stroke();
}

const widthOf = ({ length }: Marker[]) => (length > 1 ? 12 + 7 * count(length).length : 12);

/** There may be hundreds of clusters and devices. So they are plain rectangles, which are quick to paint, and each style is set once. */
function paintClusters(context: Context, shown: Cluster[]): void {
  const fill = (some: Cluster[], token: string, height: number, wider = 0) => {
    context.fillStyle = colour(token);
    for (const { x, y, members } of some) {
      const width = members.length > 1 ? widthOf(members) + wider : height,
        [left, top] = [Math.round(x - width / 2), Math.round(y - height / 2)];
      // Without its corner pixels it looks rounded.
      context.fillRect(left + 1, top, width - 2, height);
      context.fillRect(left, top + 1, width, height - 2);
    }
  };
  const several = shown.filter(({ members }) => members.length > 1),
    single = shown.filter(({ members }) => members.length === 1);
  // As on the Overview, a device is a square: filled while it is connected.
  const connected = single.filter(({ members }) => members[0]?.isConnected),
    others = single.filter(({ members }) => !members[0]?.isConnected);
  fill(single, 'panel', 14);
  fill(connected, 'accent', 10);
  fill(others, 'ink', 10);
  fill(others, 'panel', 6);
  fill(several, 'heard', 18);
  fill(several, 'wash', 16, -2);
  context.fillStyle = colour('ink');
  for (const { x, y, members } of several) context.fillText(count(members.length), Math.round(x), Math.round(y) + 1);
}

/** The most urgent alarm of a cluster is at its corner. That of a single device covers its square. */
function paintAlarm(context: Context, { x, y, members }: Cluster, alarms: Scene['alarms']): void {
  const [worst] = members
    .filter(({ id }) => alarms.has(id))
    .flatMap(({ id }) => alarms.get(id) ?? [])
    .sort(byUrgency);
  if (worst && members.length > 1) drawAlarm(context, worst, x + widthOf(members) / 2 - 6, y - 17, 14);
  else if (worst) drawAlarm(context, worst, x - 8, y - 8, 16);
}

/** Names that would cover a marker or another name are left out. */
function paintNames(context: Context, shown: Cluster[], width: number): void {
  const taken = shown.map(({ x, y }) => ({ from: x - 7, to: x + 7, y }));
  Object.assign(context, {
    textAlign: 'left',
    strokeStyle: colour('sunk'),
    fillStyle: colour('ink'),
    lineWidth: 4,
    lineJoin: 'round',
  });
  for (const {
    x,
    y,
    members: [marker, other],
  } of shown) {
    if (!marker || other) continue;
    const text = short(marker.name, 28),
      length = context.measureText(text).width;
    const isFree = (from: number) =>
      from > 0 &&
      from + length < width &&
      !taken.some((box) => Math.abs(box.y - y) < 14 && box.from < from + length && from < box.to);
    const from = [x + 12, x - 12 - length].find(isFree);
    if (from === undefined) continue;
    taken.push({ from, to: from + length, y });
    context.strokeText(text, from, y);
    context.fillText(text, from, y);
  }
}

export function paint(context: Context, { tracks, alarms, selected }: Scene, shown: Cluster[], view: View): void {
  const own = tracks.get(selected);
  for (const fixes of tracks.values()) if (fixes !== own) paintTrack(context, fixes, view, Boolean(own));
  if (own) paintTrack(context, own, view, false);
  Object.assign(context, { font: `500 11px ${colour('sans')}`, textAlign: 'center', textBaseline: 'middle' });
  const chosen = selected ? shown.find(({ members }) => members.some(({ id }) => id === selected)) : undefined;
  if (chosen) paintRing(context, chosen);
  paintClusters(context, shown);
  if (alarms.size) for (const cluster of shown) paintAlarm(context, cluster, alarms);
  if (shown.length <= FEW) paintNames(context, shown, view.width);
}
