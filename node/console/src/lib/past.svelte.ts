// Alarms as they were at the end of a range in the past. The hub lists those that were open; the streams have those that ended
// within the range.
import { byUrgency, step, type Alarm } from './alarm';
import { Open } from './alarms.svelte';
import { loaded } from './loaded.svelte';
import { Streams } from './streams.svelte';
import { range, SECOND } from './time.svelte';

const LIMIT = 2_000,
  PATIENCE = 6 * SECOND;

export class Past {
  #open = new Open();
  #changes = loaded(async (signal) => {
    if (range.isLive) return new Map<string, Alarm>();
    const reading = { sources: ['alarms'], from: range.start, until: range.end, limit: LIMIT, patience: PATIENCE };
    const { messages } = await new Streams().read(reading, signal);
    const steps = messages.map(step).sort((a, b) => a.at - b.at);
    return new Map(steps.map(({ alarm }) => [alarm.key, alarm]));
  });

  get error(): unknown {
    return this.#open.error ?? this.#changes.error;
  }
  get isRead(): boolean {
    return this.#open.isRead;
  }

  get alarms(): Alarm[] {
    const ended = [...(this.#changes.value?.values() ?? [])].filter(({ cleared }) => cleared);
    return [...new Map([...ended, ...this.#open.all].map((alarm) => [alarm.key, alarm])).values()].sort(byUrgency);
  }
}
