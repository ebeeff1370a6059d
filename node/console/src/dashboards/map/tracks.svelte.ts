// The tracks of a few devices in the chosen range. Each is loaded once, and then grows by the positions that the map polls.
import { untrack } from 'svelte';

import { loaded } from '../../lib/loaded.svelte';
import { clock, MINUTE, range } from '../../lib/time.svelte';
import { track, type Fix, type Marker } from './positions';

/** The hub accepts the times of a clock that is this far ahead. */
const AHEAD = 5 * MINUTE;
/** A live track is loaded anew after this time, which thins it and adds late positions. */
const RELOAD = 10 * MINUTE;

export class Tracks {
  /** By device, oldest first. */
  all = $state.raw(new Map<string, Fix[]>());
  #asked;

  constructor(wanted: () => Marker[]) {
    const ids = $derived(
        wanted()
          .map(({ id }) => id)
          .join('/'),
      ),
      round = $derived(range.at || Math.floor(clock.now / RELOAD));
    const span = $derived(range.span);
    this.#asked = loaded(async (signal) => {
      (void ids, void round);
      const end = range.at || clock.read(),
        [from, until] = [end - span, range.at || end + AHEAD],
        found = new Map<string, Fix[]>();
      for (const marker of untrack(wanted)) found.set(marker.id, await track(marker, from, until, signal));
      return found;
    });
    $effect(() => {
      this.all = this.#asked.value ?? new Map();
    });
    $effect(() => {
      void this.#asked.value;
      const latest = range.at ? [] : wanted(),
        all = new Map(untrack(() => this.all));
      for (const marker of latest) {
        const known = all.get(marker.id);
        if (known && marker.at > (known.at(-1)?.at ?? clock.read() - span)) all.set(marker.id, [...known, marker]);
      }
      this.all = all;
    });
  }

  get error(): unknown {
    return this.#asked.error;
  }
}
