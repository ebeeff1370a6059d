// The alarms of the range, with every occurrence. The hub lists only the latest one of each rule and device, so the earlier ones
// come from its events.
import { Code } from '@connectrpc/connect';
import { untrack } from 'svelte';

import type { Message } from '../gen/drover/admin/v1/messages_pb';
import { occurrences, step, type Alarm } from './alarm';
import { alarms, Open } from './alarms.svelte';
import { codeOf, hub } from './hub.svelte';
import { loaded } from './loaded.svelte';
import { SHARDS_MAX, Streams } from './streams.svelte';
import { clock, DAY, MINUTE, range, SECOND, stamp } from './time.svelte';

const LIMIT = 2_000,
  PATIENCE = 6 * SECOND;
/** The hub lists an alarm for this long after its end. */
const LISTED = 7 * DAY;
/** The page counts the alarms of this time, whatever its range is. */
export const LATELY = 30 * MINUTE;
/** For more devices than this, the streams are read instead of their logs. */
const LOGS_MAX = 100,
  LOGS_AT_ONCE = 3;
const sources = ['alarms'];

type Sender = Pick<Alarm, 'deviceId' | 'moduleId'>;
interface Events {
  messages: Message[];
  isWhole: boolean;
}

async function inLogs(senders: Sender[], from: number, until: number, signal: AbortSignal): Promise<Events> {
  const found: Events = { messages: [], isWhole: true },
    asked = { sources, from: stamp(from), until: stamp(until), pageSize: 1_000 };
  const read = async ({ deviceId, moduleId }: Sender) => {
    let pageToken = '',
      count = 0;
    do {
      const page = await hub.messages.readHistory({ ...asked, deviceId, moduleId, pageToken }, { signal });
      found.messages.push(...page.messages);
      [pageToken, count] = [page.nextPageToken, count + page.messages.length];
    } while (pageToken && count < LIMIT);
    found.isWhole &&= !pageToken;
  };
  const work = async () => {
    for (let next; (next = senders.pop());)
      await read(next).catch((error: unknown) => (codeOf(error) === Code.NotFound ? undefined : Promise.reject(error)));
  };
  await Promise.all(Array.from({ length: LOGS_AT_ONCE }, work));
  return found;
}

async function inStreams(from: number, until: number, signal: AbortSignal): Promise<Events> {
  const [{ messages, isWhole }, { shardCount }] = await Promise.all([
    new Streams().read({ sources, from, until, limit: LIMIT, patience: PATIENCE }, signal),
    hub.cluster.getHub({}, { signal }),
  ]);
  return { messages, isWhole: isWhole && shardCount <= SHARDS_MAX };
}

/** A stream is read past all telemetry, so the logs of the devices that have had an alarm are faster. */
function untilNow(span: number, signal: AbortSignal): Promise<Events> {
  const now = clock.read(),
    from = now - Math.max(span, LATELY);
  const touched = alarms.all.filter(({ cleared }) => (cleared?.time ?? now) >= from),
    senders = [...new Map(touched.map((it) => [`${it.deviceId}/${it.moduleId}`, it])).values()];
  return span <= LISTED && alarms.isWhole && senders.length <= LOGS_MAX
    ? inLogs(senders, from, now + MINUTE, signal)
    : inStreams(from, now + MINUTE, signal);
}

export class Past {
  #open = new Open();
  #span = $derived(range.span);
  #asked = $derived(`${range.at} ${this.#span}`);
  #changes = loaded((signal) => {
    const [of, at, span] = [this.#asked, range.at, this.#span];
    if (!at && !alarms.listings) return undefined;
    return untrack(() => (at ? inStreams(at - span, at, signal) : untilNow(span, signal))).then(
      ({ messages, isWhole }) => {
        const steps = messages.map(step).sort((a, b) => a.at - b.at);
        return { of, isWhole, alarms: steps.map(({ alarm }) => alarm) };
      },
    );
  });
  #earlier = $derived(this.#changes.value?.of === this.#asked ? this.#changes.value : undefined);

  /** The most urgent first. */
  alarms: Alarm[] = $derived.by(() => {
    const earlier = this.#earlier?.alarms ?? [];
    return range.isLive
      ? occurrences([...earlier, ...alarms.replaced.filter(({ cleared }) => cleared)], alarms.all)
      : occurrences(earlier, this.#open.all);
  });

  get error(): unknown {
    return this.#open.error ?? this.#changes.error;
  }
  get isRead(): boolean {
    return this.#open.isRead;
  }
  /** Whether all earlier occurrences are known. Absent while they are loaded. */
  get isWhole(): boolean | undefined {
    return this.#earlier?.isWhole;
  }

  again(): void {
    this.#changes.again();
  }
}
