// Completes the names and values of tags in conditions.
import { hub } from './hub.svelte';
import { statement } from './query';
import { completions, knownIn, type Known } from './tags';
import type { Document } from './twin';

/** These many devices stand for the fleet. */
const SAMPLE = 200;
let lists = 0;

/** Empty if the hub does not answer: the field works without them. */
export async function knownTags(): Promise<Known> {
  try {
    const { rows } = await hub.queries.queryDevices({ query: statement('tags', ''), pageSize: SAMPLE });
    return knownIn(rows.map((row) => (JSON.parse(row) as { tags?: Document }).tags ?? {}));
  } catch {
    return new Map();
  }
}

/** For `use:` on the field of a condition. It asks the hub when the field first gets the focus. */
export function completeTags(field: HTMLInputElement) {
  const list = Object.assign(document.createElement('datalist'), { id: `tags-${++lists}` });
  let known: Known = new Map();
  const offer = () => list.replaceChildren(...completions(field.value, known).map((text) => new Option('', text)));
  document.body.append(list);
  field.setAttribute('list', list.id);
  field.addEventListener('input', offer);
  field.addEventListener('focus', () => void knownTags().then((found) => ((known = found), offer())), { once: true });
  return { destroy: () => list.remove() };
}
