// One time for everything: the hub's clock, the range that every chart and list shows, and how times are written.
import { timestampFromMs, type Timestamp } from '@bufbuild/protobuf/wkt';

import { isPeriod, period } from './calendar';
import { route } from './route.svelte';

export const SECOND = 1_000,
  MINUTE = 60 * SECOND,
  HOUR = 60 * MINUTE,
  DAY = 24 * HOUR;

/** The milliseconds of a duration as documents write it, such as `90s` or `1h30m`. NaN for any other text. */
export function parseDuration(text: string): number {
  const parts = /^(?=.)(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?$/.exec(text);
  return parts ? [DAY, HOUR, MINUTE, SECOND].reduce((sum, unit, i) => sum + unit * Number(parts[i + 1] ?? 0), 0) : NaN;
}

/** The ranges that can be chosen, as the address has them. */
export const SPANS: [name: string, label: string, length: number][] = [
  ['10m', '10 minutes', 10 * MINUTE],
  ['1h', '1 hour', HOUR],
  ['6h', '6 hours', 6 * HOUR],
  ['24h', '24 hours', DAY],
  ['7d', '7 days', 7 * DAY],
  ['30d', '30 days', 30 * DAY],
  ['90d', '90 days', 90 * DAY],
  ['1y', '1 year', 365 * DAY],
  ['5y', '5 years', 1_826 * DAY],
  // The calendar decides their lengths. They come last, so that a search by length finds a range above.
  ['today', 'Today', DAY],
  ['yesterday', 'Yesterday', DAY],
  ['this-week', 'This week', 7 * DAY],
  ['last-week', 'Last week', 7 * DAY],
  ['this-month', 'This month', 30 * DAY],
  ['last-month', 'Last month', 30 * DAY],
];

const DAYS = ['Sun', 'Mon', 'Tue', 'Wed', 'Thu', 'Fri', 'Sat'];
const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec'];

/** The clock of the hub. The clock and the zone of the browser are never used. */
class Clock {
  /** Milliseconds since 1970, set once a second. */
  now = $state(Date.now());
  utc = $state(localStorage.getItem('utc') === '1');
  /** The zone of the user, or else that of the hub, by its IANA name. */
  zone = $state('UTC');
  #ahead = 0;

  set(hubNow: number, zone: string): void {
    this.#ahead = hubNow - Date.now();
    this.now = hubNow;
    this.zone = /^(Etc\/)?(UTC|UCT|GMT|Universal|Zulu)$/i.test(zone) || !isKnown(zone) ? 'UTC' : zone;
  }

  /** The zone in which times are written now. */
  get label(): string {
    return this.utc ? 'UTC' : this.zone;
  }

  /** The exact time, not only to the second. */
  read(): number {
    return Date.now() + this.#ahead;
  }

  toggleUtc(): void {
    this.utc = !this.utc;
    localStorage.setItem('utc', this.utc ? '1' : '0');
  }

  /** What must be added to UTC, in milliseconds. */
  offset(at: number): number {
    return this.utc || this.zone === 'UTC' ? 0 : zoneOffset(this.zone, at);
  }

  /** The moment at which clocks show `local`, which is counted like UTC. The offset is that of the moment itself. */
  moment(local: number): number {
    return local - this.offset(local - this.offset(local));
  }
}

/** A browser may lack a zone that the hub has. */
function isKnown(timeZone: string): boolean {
  try {
    return Boolean(new Intl.DateTimeFormat('en-GB', { timeZone }));
  } catch {
    return false;
  }
}

export const clock = new Clock();
const tick = () => {
  if (!document.hidden) clock.now = clock.read();
};
setInterval(tick, SECOND);
document.addEventListener('visibilitychange', tick);

/** What a chart shows. While it is live, its end follows the clock. */
export interface Times {
  readonly span: number;
  readonly end: number;
  readonly isLive: boolean;
}

/** The range of time that the page shows. */
class Range implements Times {
  /** The length that is used if the address has none. */
  usual = $state(localStorage.getItem('span') ?? '24h');
  /** Whether the page has the menu of ranges. Without it the range is live, and the address keeps the times for the next page. */
  applies = $state(() => true as boolean);
  /** A page sets this while its content does not follow the range, if its address cannot tell. It then has no such menu. */
  isIgnored = $state(false);
  #minute = $derived(Math.floor(clock.now / MINUTE) * MINUTE);
  #period = $derived(
    isPeriod(route.get('span')) && !route.get('to')
      ? period(route.get('span'), this.#minute + clock.offset(this.#minute)).map((local) => clock.moment(local))
      : [],
  );
  /** The start of a day, week or month; 0 for any other range. */
  midnight = $derived(this.#period[0] ?? 0);
  /** The end that the address gives, or that of a period which has passed. 0 if there is none. */
  #to = $derived(this.#period[1] ?? (Date.parse(route.get('to')) || 0));
  /** The moment of the past that lists and twins show; 0 while the range is live. It does not follow the clock. */
  at = $derived(this.isLive ? 0 : this.#to);
  /** The same for a request. */
  moment = $derived(this.at ? stamp(this.at) : undefined);

  get name(): string {
    return route.get('span') || (this.isFixed ? '' : this.usual);
  }

  get isFixed(): boolean {
    return Boolean(route.get('from')) && !this.isLive;
  }

  get isLive(): boolean {
    return !(this.#to > 0 && this.applies());
  }

  get span(): number {
    if (this.isFixed) return Math.max(MINUTE, parse(route.get('to')) - parse(route.get('from')));
    // A new length makes the page ask again, so the present period grows only once a minute.
    if (this.midnight) return Math.max(MINUTE, (this.#to || this.#minute) - this.midnight);
    return SPANS.find(([name]) => name === this.name)?.[2] ?? DAY;
  }

  /** The end of the range. It follows the clock while the range is live. */
  get end(): number {
    return this.isLive ? clock.now : this.#to;
  }

  get start(): number {
    return (this.applies() && this.midnight) || this.end - this.span;
  }

  /** Begins with the shortest range that shows everything, until somebody chooses one. A new hub has only minutes of data. */
  begin(earliest: number): void {
    if (localStorage.getItem('span') || route.get('span') || this.isFixed) return;
    const shortest = SPANS.find(([, , length]) => length >= clock.now - earliest);
    if (shortest && shortest[2] < this.span) [this.usual] = shortest;
  }

  /** The address of the page, with the times that are seen now. */
  get link(): string {
    const address = new URL(location.href);
    if (!this.applies()) return address.href;
    address.searchParams.delete('span');
    address.searchParams.set('from', iso(this.start));
    address.searchParams.set('to', iso(this.end));
    return address.href;
  }

  choose(name: string): void {
    if (isPeriod(name)) return route.set({ span: name, from: '', to: '' }, true);
    this.usual = name;
    localStorage.setItem('span', name);
    route.set({ span: name, from: '' }, true);
  }

  /** Shows these times; a range that reaches the present is live. */
  show(from: number, until: number, entry = false): void {
    const isNow = until >= clock.now - (until - from) * 0.02;
    const whole = SPANS.find(([, , length]) => Math.abs(length - (until - from)) < SECOND)?.[0] ?? '';
    if (isNow && whole) return this.live();
    const to = iso(Math.min(until, clock.now));
    if (whole) route.set({ span: whole, from: '', to }, entry);
    else route.set({ span: '', from: iso(from), to }, entry);
  }

  /** Moves by a part of the length: backwards if it is negative. */
  move(part: number): void {
    const by = part * this.span;
    if (this.end + by >= clock.now) return this.live();
    this.show(this.start + by, this.end + by);
  }

  live(): void {
    route.set({ from: '', to: '', ...(this.#period.length > 1 && { span: '' }) }, true);
  }
}

export const range = new Range();

/** `is`, `are`, `was` or `were`: the word that fits the number and the time that is shown. */
export const be = (value: number): string =>
  range.isLive ? (value === 1 ? 'is' : 'are') : value === 1 ? 'was' : 'were';

const iso = (at: number): string => new Date(Math.round(at / SECOND) * SECOND).toISOString().replace('.000', '');
const parse = (text: string): number => Date.parse(text) || clock.now;

/** Lengths of buckets: at multiples of them the clock shows round times. */
const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400]
  .map((s) => s * SECOND)
  .concat([2, 4, 7].map((d) => d * DAY));

/** The shortest step that divides a length into at most `max` buckets. Beyond a week it is whole hours, which the hub reads from rollups. */
export const step = (length: number, max: number): number =>
  STEPS.find((each) => length / each <= max && (length <= 7 * DAY || each >= HOUR)) ??
  Math.ceil(length / max / (7 * DAY)) * 7 * DAY;

/** The end of what is shown in so many pixels. It moves when the picture does, by a pixel at a time. */
export function edge({ span, end, isLive }: Times, width: number): number {
  const pixel = Math.max(SECOND, step(span, Math.max(200, width)) / 2);
  return isLive ? Math.ceil(end / pixel) * pixel : end;
}

export const stamp = (at: number): Timestamp => timestampFromMs(Math.round(at));
export const ms = (at: Timestamp | undefined): number | undefined => at && Number(at.seconds) * SECOND + at.nanos / 1e6;

const offsets = new Map<string, number>();

function zoneOffset(zone: string, at: number): number {
  const quarter = Math.floor(at / (15 * MINUTE)) * 15 * MINUTE;
  const key = `${zone} ${quarter}`;
  let offset = offsets.get(key);
  if (offset === undefined) {
    const format = new Intl.DateTimeFormat('en-GB', {
      timeZone: zone,
      dateStyle: 'short',
      timeStyle: 'medium',
      hourCycle: 'h23',
    });
    const part = Object.fromEntries(format.formatToParts(quarter).map(({ type, value }) => [type, Number(value)]));
    const local = Date.UTC(part.year ?? 0, (part.month ?? 1) - 1, part.day, part.hour, part.minute, part.second);
    offset = local - quarter;
    if (offsets.size > 5_000) offsets.clear();
    offsets.set(key, offset);
  }
  return offset;
}

export type Form = 'hm' | 'hms' | 'day' | 'weekday' | 'full' | 'exact' | 'dated';

/** Writes a time. `full` leaves out the date of today, and the year if it is this year. */
export function time(at: number, form: Form = 'full'): string {
  const local = new Date(at + clock.offset(at)),
    today = new Date(clock.now + clock.offset(clock.now));
  const two = (value: number) => String(value).padStart(2, '0');
  const hm = `${two(local.getUTCHours())}:${two(local.getUTCMinutes())}`,
    hms = `${hm}:${two(local.getUTCSeconds())}`;
  const isThisYear = local.getUTCFullYear() === today.getUTCFullYear();
  const year = isThisYear && form !== 'dated' ? '' : ` ${local.getUTCFullYear()}`;
  const day = `${local.getUTCDate()} ${MONTHS[local.getUTCMonth()]}${year}`;
  const isToday =
    isThisYear && local.getUTCMonth() === today.getUTCMonth() && local.getUTCDate() === today.getUTCDate();
  switch (form) {
    case 'hm':
      return hm;
    case 'hms':
      return hms;
    case 'day':
      return day;
    case 'weekday':
      return `${DAYS[local.getUTCDay()]} ${local.getUTCDate()}`;
    case 'full':
      return isToday ? hm : `${day} ${hm}`;
    case 'exact':
      return isToday ? hms : `${day} ${hms}`;
    case 'dated':
      return `${day} ${hms}`;
  }
}

/** How long something takes or has taken, in at most two units. */
export function length(duration: number): string {
  const seconds = Math.max(0, Math.floor(duration / SECOND)),
    minutes = Math.floor(seconds / 60),
    hours = Math.floor(minutes / 60);
  if (seconds < 60) return `${seconds} s`;
  if (minutes < 60) return `${minutes} min`;
  if (hours < 10 && minutes % 60) return `${hours} h ${minutes % 60} min`;
  return hours < 48 ? `${hours} h` : `${Math.floor(hours / 24)} days`;
}

/** Round times for the axis of a chart, with their labels. `room`: how many labels fit. */
export function ticks(from: number, until: number, room: number): [at: number, label: string][] {
  const lengths = [5, 15, 30]
    .map((s) => s * SECOND)
    .concat(
      [1, 5, 15, 30, 60, 180, 360, 720].map((m) => m * MINUTE),
      [1, 2, 7, 14].map((d) => d * DAY),
    );
  const each = lengths.find((l) => (until - from) / l <= Math.max(1, room));
  if (!each) return months(from, until, Math.max(1, room));
  const found: [number, string][] = [];
  // Steps of an hour or less stay round when summer time begins or ends. Longer ones follow the local clock.
  const offset = clock.offset(from);
  for (let local = Math.ceil((from + offset) / each) * each; ; local += each) {
    const at = each > HOUR ? clock.moment(local) : local - offset;
    if (!(at < until)) break;
    const isMidnight = (at + clock.offset(at)) % DAY === 0;
    found.push([
      at,
      each >= DAY ? time(at, 'day') : isMidnight ? time(at, 'weekday') : time(at, each < MINUTE ? 'hms' : 'hm'),
    ]);
  }
  return found;
}

/** The same with the first days of months. January is labelled with its year. */
function months(from: number, until: number, room: number): [at: number, label: string][] {
  const least = (until - from) / (30 * DAY) / room,
    each = [1, 2, 3, 6].find((count) => count >= least) ?? 12 * Math.ceil(least / 12);
  const year = new Date(from).getUTCFullYear(),
    found: [number, string][] = [];
  for (let month = 0, at; (at = clock.moment(Date.UTC(year, month))) < until; month += each) {
    if (at >= from) found.push([at, month % 12 ? (MONTHS[month % 12] ?? '') : String(year + month / 12)]);
  }
  return found;
}
