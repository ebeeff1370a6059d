// What the broker has stored with a message, and the tree of topics.
import type { Message } from '../gen/drover/admin/v1/messages_pb';
import { body } from './text';

/** A fact of MQTT, such as `topic`. Devices of Azure's dialect cannot set these. */
export const fact = ({ systemProperties }: Message, name: string): string | undefined =>
  systemProperties.find(({ key }) => key === `mqtt-${name}`)?.value;

/** What the sender has sent. The body is the decoded JSON, if there is one. */
export function payload(message: Message): string {
  const text = fact(message, 'raw'),
    binary = fact(message, 'raw-base64');
  if (text !== undefined) return body(new TextEncoder().encode(text));
  return body(
    binary === undefined ? message.body : Uint8Array.from(atob(binary), (character) => character.charCodeAt(0)),
  );
}

/** Why a message gave no readings although its sender may expect them; empty if nothing went wrong. */
export function trouble(message: Message): string {
  const error = fact(message, 'decode-error');
  if (fact(message, 'denied'))
    return 'Denied: the sender may not publish on this topic. No subscriber got the message.';
  return error === undefined ? '' : `Not decoded: ${error}`;
}

/** A filter that begins with a wildcard matches no topic that begins with `$`. */
export function matches(filter: string, topic: string): boolean {
  if (topic.startsWith('$') && /^[+#]/.test(filter)) return false;
  const wanted = filter.split('/'),
    levels = topic.split('/'),
    isOpen = wanted.at(-1) === '#';
  if (isOpen) wanted.pop();
  return (
    (isOpen ? levels.length >= wanted.length : levels.length === wanted.length) &&
    wanted.every((level, i) => level === '+' || level === levels[i])
  );
}

export interface Branch {
  topic: string;
  level: string;
  depth: number;
  /** The number of topics under it. */
  below: number;
}

/** The rows of a tree of these topics, without those under a closed branch. */
export function branches(topics: string[], isOpen: (topic: string) => boolean): Branch[] {
  function visit(paths: string[][], above: string[]): Branch[] {
    const depth = above.length,
      groups = new Map<string, string[][]>();
    for (const path of paths) {
      const level = path[depth] ?? '',
        deeper = groups.get(level) ?? [];
      groups.set(level, deeper);
      if (path.length > depth + 1) deeper.push(path);
    }
    return [...groups]
      .sort(([one], [other]) => (one < other ? -1 : 1))
      .flatMap(([level, deeper]) => {
        const here = [...above, level],
          topic = here.join('/');
        return [{ topic, level, depth, below: deeper.length }, ...(isOpen(topic) ? visit(deeper, here) : [])];
      });
  }
  return visit(
    topics.map((topic) => topic.split('/')),
    [],
  );
}
