// The latest readings of a device by their own time, and what its device type says about them.
import { Code } from '@connectrpc/connect';

import type { Reading } from '../gen/drover/admin/v1/readings_pb';
import { listed } from './condition';
import { nameOf } from './fleet';
import { codeOf, hub, NO_SECRETS } from './hub.svelte';
import { live, type Sender } from './live.svelte';
import { loaded, type Loaded } from './loaded.svelte';
import { latest, meaningOf, valuesOf, type Latest, type Meaning, type Meanings, type Value } from './readings';
import { clock, MINUTE } from './time.svelte';
import { parse } from './twin';

const NONE: Latest = { readings: [] };
const types = new Map<string, { asked: number; meanings: Promise<Meanings | undefined> }>();

/** Of the type that these tags name. Nothing if it cannot be read: readings are useful without it. */
export async function meaningsOf(tags: string | undefined): Promise<Meanings | undefined> {
  const name = parse(tags).deviceType;
  if (typeof name !== 'string') return undefined;
  // Many devices of a page have the same type.
  if ((types.get(name)?.asked ?? 0) < clock.read() - MINUTE) {
    const read = ({ document }: { document: string }): Meanings =>
      new Map(
        Object.entries((JSON.parse(document) as { readings?: Record<string, Partial<Meaning>> }).readings ?? {}).map(
          ([name, meaning]) => [listed(name), meaning],
        ),
      );
    types.set(name, {
      asked: clock.read(),
      meanings: hub.definitions
        .getDefinition({ kind: 'device-type', name }, { headers: NO_SECRETS })
        .then(read, () => undefined),
    });
  }
  return await types.get(name)?.meanings;
}

export class Newest {
  #sender: () => Sender | undefined;
  #asked: Loaded<Latest & { of: Sender }>;
  #tagged: Loaded<{ name?: string; meanings?: Meanings; isUnknown?: boolean }>;
  /** What the stream has brought. An answer may be older. */
  #fresh = $state.raw(NONE);
  #latest = $derived.by(() =>
    latest(this.#asked.value?.of === this.#sender() ? (this.#asked.value ?? NONE) : NONE, this.#fresh),
  );
  values: Map<string, Value> = $derived(valuesOf(this.#latest.readings));

  constructor(sender: () => Sender | undefined) {
    // Only other ids ask again, not another object with the same ones.
    const device = $derived(sender()?.device),
      module = $derived(sender()?.module ?? ''),
      of = $derived(device ? { device, module } : undefined);
    const ids = ({ device, module }: Sender) => ({ deviceId: device, moduleId: module });
    this.#sender = () => of;
    this.#asked = loaded((signal) => {
      const asked = of;
      return (
        asked &&
        hub.readings
          .getNewestReadings(ids(asked), { signal })
          .then(({ readings, clock }) => ({ readings, clock, of: asked }))
      );
    });
    this.#tagged = loaded(
      (signal) =>
        of &&
        hub.twins.getTwin(ids(of), { signal }).then(
          async ({ tags }) => ({ name: nameOf(parse(tags)), meanings: await meaningsOf(tags) }),
          (error: unknown) => ({ isUnknown: codeOf(error) === Code.NotFound }),
        ),
    );
  }

  /** Sorted by name. */
  get readings(): Reading[] {
    return this.#latest.readings;
  }
  get clock(): Latest['clock'] {
    return this.#latest.clock;
  }
  /** What people call the device; empty if it has only its id. */
  get name(): string {
    return this.#tagged.value?.name ?? '';
  }

  /** Why there may be no readings, in a few words; empty if the hub has answered. */
  get problem(): string {
    const { error } = this.#asked;
    if (error && codeOf(error) === Code.PermissionDenied) return 'no access';
    return this.#tagged.value?.isUnknown ? 'unknown device' : error ? 'no answer' : '';
  }

  meaning(name: string): Meaning {
    return meaningOf(name, this.values, this.#tagged.value?.meanings);
  }

  again(): void {
    this.#asked.again();
  }

  /** For an `$effect`: adds what the device sends from now on. */
  follow(): (() => void) | undefined {
    const sender = this.#sender();
    this.#fresh = NONE;
    return (
      sender &&
      live.readings(
        sender,
        (sent) => (this.#fresh = latest(this.#fresh, sent)),
        () => this.#asked.soon(),
      )
    );
  }
}
