// Finds a formula of a device that can have no value, because its readings arrive in separate messages.
import { namesIn } from '../lib/condition';
import { list } from '../lib/text';

/** The last key of a name, as a body has it. */
const keyOf = (name: string) =>
  JSON.stringify(/(?:\[\[(.*)\]\]|([^.[\]]+))(?:\[\d+\])*$/.exec(name)?.slice(1).join(''));

/** What to do if each reading of a formula is in some body, but none has all. Otherwise empty. `bodies`: as JSON. */
export function apart(formula: string, computed: string[], bodies: string[]): string {
  const names = namesIn(formula).filter((name) => !computed.includes(name)),
    has = (body: string, name: string) => body.includes(keyOf(name));
  if (!names.length || !names.every((name) => bodies.some((body) => has(body, name)))) return '';
  if (bodies.some((body) => names.every((name) => has(body, name)))) return '';
  return (
    `${list(names, 8)} arrive in separate messages, and this formula reads one message at a time. ` +
    `Compute it in an asset instead: add the device as an input, such as plug, and write plug.${names[0]}.`
  );
}
