// Where rules raise alarms for one reading of a device. Rules are known only to those who manage the hub.
import { hub } from './hub.svelte';
import { limits, namesIn } from './condition';
import { loaded } from './loaded.svelte';
import type { Limit } from './plot';
import { both, quoted, statement } from './query';
import { rules } from './rules.svelte';
import type { Source } from './series.svelte';
import { session } from './session.svelte';
import { parse } from './twin';

/** More rules for one reading would hide its line. */
const MOST = 4;

export class Limits {
  #found;

  constructor(source: () => Source | undefined) {
    $effect(() => rules.use());
    const asked = $derived(JSON.stringify(source() ?? null));
    this.#found = loaded(async (signal) => {
      const of = JSON.parse(asked) as Source | null;
      // A rule that is tried on a part of the devices may not concern this one.
      const found = (rules.all ?? [])
        .filter(
          ({ isOn, alarm, share, source, when }) =>
            of &&
            isOn &&
            alarm !== 'none' &&
            share === 100 &&
            source === 'telemetry' &&
            namesIn(when).includes(of.name),
        )
        .slice(0, MOST);
      const concerns = await Promise.all(
        found.map(async (rule) => {
          // The hub limits a scoped person's query by itself.
          const devices = both(rule.devices, session.scope ? '' : rule.scope);
          const { rows } = devices
            ? await hub.queries.queryDevices(
                { query: statement('deviceId', both(`deviceId = ${quoted(of?.device ?? '')}`, devices)), assets: true },
                { signal },
              )
            : { rows: [''] };
          return rows.length > 0;
        }),
      );
      const own = found.filter((_, i) => concerns[i]);
      const twin = own.some(({ when }) => when.includes('tags.'))
        ? await hub.twins.getTwin({ deviceId: of?.device }, { signal })
        : undefined;
      return own.flatMap(({ when, severity }) => limits(when, of?.name ?? '', severity, false, parse(twin?.tags)));
    });
  }

  get all(): Limit[] {
    return this.#found.value ?? [];
  }
}
