// What the console does for a person who is limited to a part of the fleet.
import { session } from './session.svelte';

const EQUALS = /^tags\.([\p{L}_][\p{L}\p{N}_-]*)\s*=\s*'([^'\\]*)'$/u;

/** Why an action that concerns the whole fleet is off; empty without a scope. */
export const lacksFleet = (): string =>
  session.scope ? `Your access is limited to ${session.scope}, and this concerns the whole fleet.` : '';

/** The tags that put a new device into a scope such as `tags.site = 'north' AND tags.hall = 'A'`. Other scopes give none. */
export function scopeTags(): Record<string, string> {
  const parts = session.scope.split(/\s+AND\s+/i).map((part) => EQUALS.exec(part.trim()));
  return Object.fromEntries(parts.flatMap((part) => (part ? [[part[1], part[2]]] : [])));
}
