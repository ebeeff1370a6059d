// A chart over time, on uPlot: the mean as a line, least to greatest as a band, gaps as gaps, and lanes with what happened on the same
// axis. uPlot scales, draws the lines and handles the pointer; the rest is drawn here.
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';

import { never, soon } from './paint';
import { drawable, fitWithin, grid, type Axis, type Scale } from './scale';
import type { Bucket, Lack } from './series.svelte';
import { STROKES } from './strokes';
import { digits, number } from './text';
import { colour } from './theme.svelte';
import { HOUR, SECOND, ticks } from './time.svelte';

/** Something that happened at a time or, with `until`, for a while. */
export interface Mark {
  from: number;
  until?: number;
  label?: string;
  /** Of an alarm. */
  severity?: number;
}

/** Where a rule raises an alarm. */
export interface Limit {
  value: number;
  /** The alarm comes above the value, not below it. */
  above: boolean;
  severity: number;
  label: string;
  /** The alarm ends here. */
  isEnd?: boolean;
}

export interface Lane {
  name: string;
  marks: Mark[];
}

/** A reading over time. */
export interface Line {
  label: string;
  unit?: string;
  decimals?: number;
  isExact?: boolean;
  states?: Record<string, string>;
  buckets: Bucket[];
  lacks?: Lack[];
  every: number;
  pace?: number;
}

export interface Picture {
  buckets: Bucket[];
  every: number;
  /** The distance between readings, if it is known. Otherwise the buckets suggest it. */
  pace?: number;
  /** Further lines on the same axis: one for each further stroke. */
  others: Line[];
  /** Retention has removed the messages before this time. */
  keptFrom?: number;
  /** Times in which a line lacks readings. */
  incomplete: Mark[];
  from: number;
  until: number;
  places: number;
  lanes: Lane[];
  limits: Limit[];
  /** Times without a connection: a gap there says so. */
  away: Mark[];
  axis: Axis;
  /** Amounts begin at zero. */
  zero: boolean;
  /** Space at the left, for figures. */
  left: number;
  /** Data may still come for the gaps, so they have no label. */
  isLoading: boolean;
}

const LANE = 20,
  RIGHT = 54,
  FLOOR = 22,
  TOP = 8;
/** What is missing for longer than this many usual distances is a gap. */
const GAP = 3.5;
/** The distance between the markers of one line, in px. */
const MARKERS_APART = 96;

export class Plot {
  readonly #chart: uPlot;
  #picture: Picture;
  #scale: Scale | undefined;
  /** The chart needs another size, because lanes have come or gone. */
  #isOther = false;
  #gaps: Trace['gaps'] = [];
  #others: Trace['rows'][] = [];

  constructor(
    box: HTMLElement,
    picture: Picture,
    zoom: (from: number, until: number) => void,
    point: (at: number | null) => void,
  ) {
    this.#picture = picture;
    const hidden = { show: false },
      none = { width: 0, points: hidden };
    const options: uPlot.Options = {
      width: box.clientWidth,
      height: box.clientHeight,
      legend: hidden,
      axes: [hidden, hidden],
      padding: [TOP, RIGHT, () => this.#bottom(), () => this.#picture.left],
      scales: {
        x: { time: false, range: () => [this.#picture.from, this.#picture.until] },
        y: {
          range: (_, least, greatest) =>
            (this.#scale = fitWithin(
              this.#picture.axis,
              ...this.#withLimits(...this.#withOthers(least, greatest)),
              this.#scale,
              this.#picture.zero,
            )),
        },
      },
      series: [{}, { width: 1.5, stroke: () => colour('accent'), points: hidden }, none, none],
      bands: [
        {
          series: [3, 2],
          fill: () => `color-mix(in srgb, ${colour('accent')} ${this.#picture.others.length ? 8 : 20}%, transparent)`,
        },
      ],
      cursor: {
        y: false,
        points: hidden,
        drag: { x: true, y: false, setScale: false },
        sync: { key: 'time', scales: ['x', null], setSeries: false },
      },
      hooks: {
        drawClear: [() => this.#within(() => this.#drawGround())],
        draw: [() => this.#within(() => this.#drawAbove())],
        setCursor: [
          ({ cursor, posToVal }) =>
            point(cursor.left === undefined || cursor.left < 0 ? null : posToVal(cursor.left, 'x')),
        ],
        setSelect: [
          (chart) => {
            const { left, width } = chart.select;
            if (width > 4) zoom(chart.posToVal(left, 'x'), chart.posToVal(left + width, 'x'));
            chart.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
          },
        ],
      },
    };
    this.#chart = new uPlot(options, this.#data(), box);
  }

  show(picture: Picture): void {
    this.#isOther ||= picture.lanes.length !== this.#picture.lanes.length || picture.left !== this.#picture.left;
    this.#picture = picture;
    soon(this.#draw);
  }

  readonly #draw = (): void => {
    this.#chart.batch(() => this.#chart.setData(this.#data()));
    if (this.#isOther) this.resize();
    this.#isOther = false;
  };

  resize(): void {
    const box = this.#chart.root.parentElement;
    if (box?.clientWidth) this.#chart.setSize({ width: box.clientWidth, height: box.clientHeight });
  }

  end(): void {
    never(this.#draw);
    this.#chart.destroy();
  }

  #withOthers(least: number | null, greatest: number | null): [number, number] {
    const all = [least, greatest, ...this.#others.flatMap(([, , lows = [], highs = []]) => [...lows, ...highs])].filter(
      (value) => value !== null,
    );
    return all.length ? [Math.min(...all), Math.max(...all)] : [0, 1];
  }

  /** The axis has room for the limits, unless one is so far away that the line would be flat. */
  #withLimits(least: number, greatest: number): [number, number] {
    const room = 3 * (greatest - least || Math.abs(greatest) * 0.1 || 1);
    const near = this.#picture.limits
      .map(({ value }) => value)
      .filter((value) => value > least - room && value < greatest + room);
    return [Math.min(least, ...near), Math.max(greatest, ...near)];
  }

  #bottom(): number {
    const lanes = this.#picture.lanes.length;
    return FLOOR + (lanes ? lanes * LANE + 8 : 0);
  }

  #data(): uPlot.AlignedData {
    const { others, from, until } = this.#picture,
      { rows, gaps } = trace(this.#picture, from, until);
    // With several lines, a gap in one of them only breaks that line.
    this.#gaps = others.length ? [] : gaps;
    this.#others = others.map((line) => trace(line, from, until).rows);
    return rows as unknown as uPlot.AlignedData;
  }

  /** Draws in CSS pixels, whatever the screen has. */
  #within(draw: () => void): void {
    const context = this.#chart.ctx;
    context.save();
    context.scale(uPlot.pxRatio, uPlot.pxRatio);
    context.font = `11px ${colour('sans')}`;
    context.textBaseline = 'middle';
    draw();
    context.restore();
  }

  #box() {
    const { left, top, width, height } = this.#chart.bbox,
      ratio = uPlot.pxRatio;
    return { left: left / ratio, top: top / ratio, right: (left + width) / ratio, bottom: (top + height) / ratio };
  }

  #x(at: number): number {
    return this.#box().left + this.#chart.valToPos(at, 'x');
  }

  #y(value: number): number {
    return this.#box().top + this.#chart.valToPos(drawable(value), 'y');
  }

  /** A fixed axis may not reach a value. */
  #isOnAxis(value: number): boolean {
    return !this.#scale || drawable(value) === this.#nearest(value);
  }

  #nearest(value: number): number {
    const [low, high] = this.#scale ?? [value, value];
    return Math.max(low, Math.min(high, value));
  }

  #drawGround(): void {
    const { from, until } = this.#picture,
      { left, top, right } = this.#box(),
      context = this.#chart.ctx;
    const height = context.canvas.height / uPlot.pxRatio;
    for (const [at, label] of ticks(from, until, (right - left) / 66)) {
      const x = this.#x(at);
      context.fillStyle = colour('line');
      context.fillRect(Math.round(x), top, 1, height - FLOOR - top);
      context.fillStyle = colour('ink3');
      context.textAlign = 'center';
      if (x > left + 14 && x < right - 12) context.fillText(label, x, height - 9);
    }
    for (const [begin, end] of this.#gaps) this.#drawGap(begin, end);
    this.#drawCut();
    this.#drawIncomplete();
    if ([this.#picture, ...this.#picture.others].some(({ buckets }) => buckets.length)) this.#drawSteps();
    // After the lines of the grid, which would erase parts of the letters.
    for (const [begin, end] of this.#gaps) this.#labelGap(begin, end);
    for (const limit of this.#picture.limits) if (!limit.isEnd && !this.#others.length) this.#drawPassed(limit);
    STROKES.slice(1).forEach((stroke, i) => this.#drawOther(this.#others[i] ?? [], stroke));
  }

  /** uPlot needs the same times for all lines, which devices do not have. So further lines are drawn here. */
  #drawOther(
    [times = [], means = [], lows = [], highs = []]: Trace['rows'],
    { token, dash }: (typeof STROKES)[number],
  ): void {
    const { left, top, right, bottom } = this.#box(),
      context = this.#chart.ctx,
      line = new Path2D(),
      band = new Path2D();
    const at = (i: number, values: (number | null)[]): [number, number] => [
      this.#x(times[i] ?? 0),
      this.#y(values[i] ?? 0),
    ];
    for (let first = 0, end; first < means.length; first = end + 1) {
      end = means.includes(null, first) ? means.indexOf(null, first) : means.length;
      line.moveTo(...at(first, means));
      band.moveTo(...at(first, highs));
      if (end === first + 1) line.arc(...at(first, means), 1.5, 0, 7);
      for (let i = first + 1; i < end; i++) (line.lineTo(...at(i, means)), band.lineTo(...at(i, highs)));
      for (let i = end - 1; i >= first; i--) band.lineTo(...at(i, lows));
    }
    context.save();
    context.beginPath();
    context.rect(left, top, right - left, bottom - top);
    context.clip();
    Object.assign(context, {
      strokeStyle: colour(token),
      fillStyle: colour(token),
      lineWidth: 1.75,
      lineJoin: 'round',
    });
    context.setLineDash(dash);
    context.stroke(line);
    context.globalAlpha = 0.08;
    context.fill(band);
    context.restore();
  }

  /** Fills what is between a limit and the line beyond it. */
  #drawPassed({ value, above, severity }: Limit): void {
    const { left, top, right, bottom } = this.#box(),
      context = this.#chart.ctx,
      y = Math.max(top, Math.min(bottom, this.#y(value)));
    const [times = [], means = []] = this.#chart.data as (number | null)[][];
    context.save();
    context.beginPath();
    context.rect(left, above ? top : y, right - left, above ? y - top : bottom - y);
    context.clip();
    context.fillStyle = colour(`s${severity}`);
    context.globalAlpha = 0.34;
    context.beginPath();
    times.forEach((at, i) => {
      const mean = means[i] ?? null,
        x = this.#x(at ?? 0);
      // Each part between two gaps is an area of its own, down to the limit.
      if ((means[i - 1] ?? null) === null) context.moveTo(x, y);
      if (mean !== null) context.lineTo(x, this.#y(mean));
      if (mean !== null && (means[i + 1] ?? null) === null) context.lineTo(x, y);
    });
    context.fill();
    context.restore();
  }

  #drawLimit({ value, above, severity, label, isEnd }: Limit): void {
    const { left, top, right, bottom } = this.#box(),
      context = this.#chart.ctx,
      y = this.#y(value),
      present = this.#present();
    if (y < top - 1 || y > bottom + 1) return;
    context.fillStyle = colour(`t${severity}`);
    const dash = isEnd ? 4 : right - left;
    for (let x = left; x < right; x += 1.75 * dash) context.fillRect(x, Math.round(y), Math.min(dash, right - x), 1);
    context.textAlign = 'left';
    if (present === undefined || Math.abs(this.#y(this.#nearest(present)) - y) > 12)
      context.fillText(number(value, digits([Number(value.toPrecision(7))], true)), right + 8, y);
    const isRoom = above ? y - 12 > top : y + 12 < bottom;
    context.fillText(label, left + 6, above === isRoom ? y - 9 : y + 10);
  }

  #drawSteps(): void {
    const { left, top, right, bottom } = this.#box(),
      context = this.#chart.ctx;
    const { values, places } = grid(this.#scale ?? [0, 1], (bottom - top) / 34);
    const present = this.#present();
    context.textAlign = 'left';
    for (const value of values) {
      const y = this.#y(value);
      context.fillStyle = colour('line');
      context.fillRect(left, Math.round(y), right - left, 1);
      context.fillStyle = colour('ink3');
      const taken = [
        present === undefined ? present : this.#nearest(present),
        ...this.#picture.limits.map((limit) => limit.value),
      ];
      if (taken.every((other) => other === undefined || Math.abs(y - this.#y(other)) > 13))
        context.fillText(number(value, places), right + 8, y, RIGHT - 8);
    }
  }

  #gapBox(begin: number, end: number) {
    const { top, bottom, left: edge } = this.#box(),
      left = Math.max(edge, this.#x(begin));
    return { left, top, width: this.#x(end) - left, height: bottom - top };
  }

  /** A grey field where there is no line. */
  #drawGap(begin: number, end: number): void {
    const { left, top, width, height } = this.#gapBox(begin, end),
      context = this.#chart.ctx;
    context.fillStyle = colour('sunk');
    context.fillRect(left, top, width, height);
  }

  /** Says why there is no line. */
  #labelGap(begin: number, end: number): void {
    const { left, top, width, height } = this.#gapBox(begin, end),
      context = this.#chart.ctx;
    if (width < 16 || height < 90 || this.#picture.isLoading) return;
    const middle = (begin + end) / 2;
    const isAway = this.#picture.away.some(({ from, until }) => from <= middle && (until ?? Infinity) >= middle);
    context.save();
    context.translate(left + width / 2, top + height / 2);
    context.rotate(-Math.PI / 2);
    context.textAlign = 'center';
    context.fillStyle = colour('ink3');
    context.fillText(isAway ? 'not connected' : 'no data', 0, 0);
    context.restore();
  }

  /** A strip along the top, so that the line does not look whole. */
  #drawIncomplete(): void {
    const { left, top } = this.#box(),
      context = this.#chart.ctx;
    context.fillStyle = colour('s2');
    for (const { from, until = from } of this.#picture.incomplete) {
      const x = Math.max(left, this.#x(from));
      context.fillRect(x, top, Math.max(3, this.#x(Math.min(until, this.#picture.until)) - x), 5);
    }
  }

  /** Marks where retention has removed messages, so that the time before does not look like a silent device. */
  #drawCut(): void {
    const { keptFrom, from, until, every } = this.#picture,
      { left, top, bottom } = this.#box(),
      context = this.#chart.ctx;
    if (keptFrom === undefined || keptFrom <= from) return;
    const x = Math.round(this.#x(Math.min(keptFrom, until))),
      isHourly = every >= HOUR;
    context.fillStyle = colour('sunk');
    if (!isHourly) context.fillRect(left, top, x - left, bottom - top);
    context.fillStyle = colour('ink3');
    for (let y = top; y < bottom; y += 7) context.fillRect(x, y, 1, Math.min(4, bottom - y));
    const label = isHourly ? '← only hourly rollups are kept' : '← removed by retention',
      hasRoom = x - left > context.measureText(label).width + 12;
    context.textAlign = hasRoom ? 'right' : 'left';
    context.fillText(label, hasRoom ? x - 6 : x + 6, bottom - 9);
  }

  /** The newest value, unless the device has been silent since. Several lines have theirs in the key. */
  #present(): number | undefined {
    const { buckets, until } = this.#picture,
      last = buckets.findLast(({ start }) => start <= until);
    return last && !this.#others.length && !this.#gaps.some(([, end]) => end === until) ? last.last : undefined;
  }

  /** A reading between two gaps makes no line, so it is a dot. */
  #drawLone(): void {
    const [times = [], means = []] = this.#chart.data as (number | null)[][],
      context = this.#chart.ctx;
    context.fillStyle = colour('accent');
    means.forEach((mean, i) => {
      if (mean === null || !this.#isOnAxis(mean) || (means[i - 1] ?? means[i + 1] ?? null) !== null) return;
      context.beginPath();
      context.arc(this.#x(times[i] ?? 0), this.#y(mean), 2.5, 0, 7);
      context.fill();
    });
  }

  /** The markers of different lines take turns, so they stay visible where lines coincide. */
  #drawMarkers(): void {
    const { left, right } = this.#box(),
      context = this.#chart.ctx,
      all = [this.#chart.data as Trace['rows'], ...this.#others];
    STROKES.forEach(({ token, marker }, place) => {
      const [times = [], means = []] = all[place] ?? [],
        shape = new Path2D(marker);
      let next = Infinity;
      for (let i = means.length - 1; i >= 0; i--) {
        const mean = means[i] ?? null,
          x = this.#x(times[i] ?? 0);
        if (mean === null || !this.#isOnAxis(mean) || x < left || x > right) continue;
        // A short line has one, too.
        if (next === Infinity) next = Math.max(this.#x(times[0] ?? 0), x - (place * MARKERS_APART) / all.length);
        if (x > next) continue;
        next = x - MARKERS_APART;
        context.save();
        context.translate(x, this.#y(mean));
        Object.assign(context, { fillStyle: colour(token), strokeStyle: colour('panel'), lineWidth: 3 });
        context.setLineDash([]);
        context.stroke(shape);
        context.fill(shape);
        context.restore();
      }
    });
  }

  #drawAbove(): void {
    const present = this.#present(),
      { right } = this.#box(),
      context = this.#chart.ctx;
    for (const limit of this.#picture.limits) this.#drawLimit(limit);
    this.#drawLone();
    if (this.#others.length) this.#drawMarkers();
    if (present !== undefined) {
      const y = this.#y(this.#nearest(present)),
        passed = this.#picture.limits.filter(
          ({ value, above, isEnd }) => !isEnd && (above ? present > value : present < value),
        );
      context.fillStyle = colour(passed.length ? `t${Math.min(...passed.map(({ severity }) => severity))}` : 'accent');
      context.beginPath();
      context.arc(right, y, 3, 0, 7);
      context.fill();
      context.font = `600 12px ${colour('sans')}`;
      context.textAlign = 'left';
      context.fillText(number(present, this.#picture.places), right + 8, y, RIGHT - 8);
      context.font = `11px ${colour('sans')}`;
    }
    this.#picture.lanes.forEach((lane, index) => this.#drawLane(lane, index));
  }

  #drawLane({ name, marks }: Lane, index: number): void {
    const { left, right, bottom } = this.#box(),
      context = this.#chart.ctx,
      { from, until } = this.#picture;
    const y = bottom + 18 + index * LANE;
    context.fillStyle = colour('line');
    context.fillRect(0, Math.round(y - LANE / 2), right, 1);
    context.fillStyle = colour('ink3');
    context.textAlign = 'left';
    context.fillText(name, 0, y);
    let free = left;
    for (const [i, mark] of marks.entries()) {
      if ((mark.until ?? (mark.until === undefined ? mark.from : until)) < from || mark.from > until) continue;
      const begin = Math.max(left, this.#x(mark.from));
      if (mark.until !== undefined) {
        context.fillStyle = colour(mark.severity ? `s${mark.severity}` : 'quiet');
        context.fillRect(begin, y - 3, Math.max(2, Math.min(right, this.#x(mark.until)) - begin), 6);
      } else
        free = this.#drawMark(begin, y, mark.label ?? '', free, Math.min(right, this.#x(marks[i + 1]?.from ?? until)));
    }
  }

  /** Draws a moment, with its label after it if there is room until `end`, or else before it. Returns where the next label may begin. */
  #drawMark(x: number, y: number, label: string, free: number, end: number): number {
    const context = this.#chart.ctx,
      width = context.measureText(label).width;
    context.fillStyle = colour('accent');
    context.fillRect(Math.round(x) - 1, y - 6, 3, 12);
    const isAtEnd = x + 12 + width > end,
      begin = isAtEnd ? x - 7 - width : x + 7;
    if (!label || begin < free) return Math.max(free, x + 6);
    context.fillStyle = colour('ink2');
    context.fillText(label, begin, y);
    return Math.max(x, begin + width) + 6;
  }
}

interface Trace {
  /** The times, the means, the least and the greatest values. */
  rows: (number | null)[][];
  gaps: [from: number, until: number][];
}

/** The buckets that are there, and an empty point in each gap, so that no line crosses it. */
function trace({ buckets, every, pace: known }: Omit<Line, 'label'>, from: number, until: number): Trace {
  const shown = buckets.filter(({ start }) => start >= from - every && start <= until);
  const distances = shown.slice(1).map(({ start }, i) => start - (shown[i]?.start ?? start));
  const usual = Math.max(every, distances.toSorted((a, b) => a - b)[Math.floor(distances.length / 2)] ?? every);
  // Imported history has another pace than live readings. Two long distances in a row are a pace, not gaps.
  const pace = (i: number) => Math.min(distances[i] ?? 0, distances[i + 1] ?? 0);
  const longest = (i: number) =>
    known
      ? Math.ceil(known / every) * every
      : Math.max(usual, pace(i - 2), pace(i + 1), Math.min(distances[i - 1] ?? 0, distances[i + 1] ?? 0)) * GAP;
  const rows: (number | null)[][] = [[], [], [], []];
  const add = (...values: (number | null)[]) => values.forEach((value, i) => rows[i]?.push(value));
  const gaps: Trace['gaps'] = [];
  shown.forEach(({ start, mean, least, greatest, heldMs }, i) => {
    const before = shown[i - 1],
      values = [mean, least, greatest].map(drawable);
    if (before && start - before.start > (heldMs === undefined ? longest(i - 1) : every)) {
      gaps.push([before.start + every, start]);
      add((before.start + start) / 2, null, null, null);
    }
    // A step reading is level through its bucket.
    for (const at of heldMs === undefined ? [start + every / 2] : [start, start + every - 1])
      add(Math.min(at, until), ...values);
  });
  const last = shown.at(-1);
  // The next value of an asset comes a few seconds after its time.
  if (last && until - last.start > longest(distances.length) + (known ? every + 5 * SECOND : 0))
    gaps.push([last.start + every, until]);
  return { rows, gaps };
}

/** What a chart says in figures. */
export function figures(buckets: Bucket[], from: number, until: number) {
  const shown = buckets.filter(({ start }) => start >= from - SECOND && start <= until);
  const weight = ({ heldMs, count }: Bucket) => heldMs || count,
    all = shown.reduce((sum, bucket) => sum + weight(bucket), 0);
  if (!all) return undefined;
  return {
    greatest: Math.max(...shown.map(({ greatest }) => greatest)),
    mean: shown.reduce((sum, bucket) => sum + bucket.mean * (weight(bucket) / all), 0),
    least: Math.min(...shown.map(({ least }) => least)),
  };
}
