// What a device measures now, as far as it concerns an alarm.
import { HUB, type Alarm } from './alarm';
import { namesIn } from './condition';
import { Newest } from './newest.svelte';
import { named, numeral, written, type Meaning } from './readings';
import type { Rule } from './rules.svelte';

export interface Figure extends Meaning {
  name: string;
  value: string;
}

export class Measured {
  #rule: () => Rule | undefined;
  #newest: Newest;

  constructor(alarm: () => Pick<Alarm, 'deviceId' | 'moduleId'>, rule: () => Rule | undefined) {
    this.#rule = rule;
    this.#newest = new Newest(() =>
      alarm().deviceId === HUB ? undefined : { device: alarm().deviceId, module: alarm().moduleId },
    );
    $effect(() => this.#newest.follow());
  }

  /** All numbers of the device, and its named states. */
  get figures(): Figure[] {
    return this.#newest.readings
      .filter(({ name, value }) => numeral(value) ?? named(value, this.#newest.meaning(name)))
      .map(({ name, value }) => {
        const meaning = this.#newest.meaning(name);
        return { ...meaning, name, value: named(value, meaning) ?? written(value, meaning) };
      });
  }

  /** The reading that the rule looks at. If the rule is gone, it is known only if there is a single one. */
  get main(): Figure | undefined {
    const rule = this.#rule(),
      { figures } = this;
    if (!rule) return figures.length === 1 ? figures[0] : undefined;
    return namesIn(rule.when).flatMap((name) => figures.find((figure) => figure.name === name) ?? [])[0];
  }
}
