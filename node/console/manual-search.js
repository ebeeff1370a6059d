// Searches the manual in the browser. Only search.html loads this: manual.js appends a call of `start` with all sections.

const RESULTS_MAX = 50;
const EXCERPT_LENGTH = 200;

/** The sections that contain all words of the query, best first, each with an excerpt. */
export function find(sections, query) {
  const words = query.toLowerCase().match(/\S+/g) ?? [];
  if (!words.length) return [];
  const phrase = words.join(' ');
  const found = sections.flatMap(({ address, title, text }) => {
    const [heading, body] = [title.toLowerCase(), text.toLowerCase()];
    if (!words.every((word) => heading.includes(word) || body.includes(word))) return [];
    // A word in the title counts more than the whole phrase in the text. The page about a subject precedes sections on it.
    const inTitle = words.filter((word) => heading.includes(word)).length;
    const score =
      2 * inTitle + Number(body.includes(phrase)) + (heading.startsWith(phrase) && !title.includes('›') ? 2 : 0);
    const hit = [phrase, ...words].map((word) => body.indexOf(word)).find((index) => index >= 0) ?? 0;
    const from = text.lastIndexOf(' ', hit - EXCERPT_LENGTH / 4) + 1,
      to = from + EXCERPT_LENGTH;
    const excerpt = `${from ? '…' : ''}${text.slice(from, to)}${to < text.length ? '…' : ''}`;
    return [{ address, title, excerpt, score }];
  });
  // The sort is stable, so equal results keep the order of the contents, with guides before the reference.
  return found.sort((a, b) => b.score - a.score);
}

function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

/** Shows results while the reader types. The address keeps the query, so that the Back button returns to them. */
export function start(sections) {
  const [input, status, list] = ['input', '[role=status]', 'ol'].map((it) => document.querySelector(it));
  const row = ({ address, title, excerpt }) =>
    element('li', {}, element('a', { href: address }, title), element('p', {}, excerpt));
  const show = () => {
    const found = find(sections, input.value),
      shown = found.slice(0, RESULTS_MAX);
    const count = found.length ? `Showing ${shown.length} of ${found.length}` : 'No section has all of these words';
    status.textContent = input.value.trim() && count;
    list.replaceChildren(...shown.map(row));
    history.replaceState(null, '', `#${new URLSearchParams({ q: input.value })}`);
  };
  input.value ||= new URLSearchParams(location.hash.slice(1)).get('q') ?? '';
  input.addEventListener('input', show);
  show();
}
