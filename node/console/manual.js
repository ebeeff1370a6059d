// Renders the manual in docs/ as static pages, which each node serves below /console/manual/. Only the search has a script.
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';
import { Marked } from 'marked';

const DOCS = '../../docs';

const escaped = (text) => text.replace(/[&<>"]/g, (letter) => `&#${letter.charCodeAt(0)};`);

/** The name under which a file is served. Samples and configuration files become text, so that a browser shows them. */
const served = (name) =>
  name.endsWith('.md')
    ? name.replace(/README\.md$/, 'index.md').replace(/md$/, 'html')
    : /\.(png|svg)$/.test(name)
      ? name
      : `${name}.txt`;

function render(markdown) {
  const seen = new Map();
  /** The same as on GitHub and in mdBook. */
  const anchor = (heading) => {
    const words = heading
        .toLowerCase()
        .replaceAll(' ', '-')
        .replace(/[^\p{L}\p{N}_-]/gu, ''),
      count = seen.get(words) ?? 0;
    seen.set(words, count + 1);
    return count ? `${words}-${count}` : words;
  };
  const marked = new Marked({
    walkTokens(token) {
      if (token.type === 'link' && !/^\w+:/.test(token.href)) token.href = token.href.replace(/^[^#]+/, served);
    },
    renderer: {
      heading({ tokens, depth, text }) {
        return `<h${depth} id="${anchor(text)}">${this.parser.parseInline(tokens)}</h${depth}>\n`;
      },
      // The manual has comments and line breaks. Anything else in angle brackets is a placeholder.
      html: ({ text }) => (text.startsWith('<!--') ? '' : text === '<br>' ? text : escaped(text)),
    },
  });
  return marked.parse(markdown);
}

function page(name, title, body) {
  const top = posix.relative(posix.dirname(name), '.') || '.';
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escaped(title)}, the Drover manual</title>
<link rel="stylesheet" href="${top}/manual.css">
<nav><a href="${top}/index.html">The Drover manual</a><a href="${top}/SUMMARY.html">Contents</a><a href="${top}/search.html">Search</a><a href="/">Console</a></nav>
<main>
${body}</main>
</html>
`;
}

/** The policy of the pages forbids forms and inline scripts. */
const SEARCH = `<h1>Search</h1>
<input type="search" aria-label="Search the manual" placeholder="Words, a command or an error" autofocus>
<p role="status">Loading…</p>
<ol class="results"></ol>
<script type="module" src="search.js"></script>
`;

const ENTITIES = { amp: '&', lt: '<', gt: '>', quot: '"' };
const plain = (html) =>
  html
    .replace(/<br>|<\/t[dh]>/g, ' ')
    .replace(/<[^>]*>/g, '')
    .replace(/&#(\d+);|&(\w+);/g, (all, code, name) => (code ? String.fromCodePoint(code) : (ENTITIES[name] ?? all)))
    .replace(/\s+/g, ' ')
    .trim();

/** The text below each heading, in the order of the contents. Decisions are left out: they also describe former designs. */
export function sections(files) {
  const listed = [...files.get('SUMMARY.html').matchAll(/<li>\s*<a href="(?!decisions\/)([^"]*)"/g)];
  return ['index.html', ...listed.map(([, name]) => name)].flatMap((name) => {
    const parts = [...files.get(name).matchAll(/<h\d id="([^"]*)">(.*?)<\/h\d>(.*?)(?=<h\d |<\/main>)/gs)];
    const kind = name.startsWith('reference/') ? 'Reference: ' : '';
    return parts.map(([, anchor, heading, text], index) => ({
      address: `${name}#${anchor}`,
      title: kind + plain(index ? `${parts[0][2]} › ${heading}` : heading),
      text: plain(text),
    }));
  });
}

/** The content of each file, by the name under which it is served. */
export function manual() {
  const files = new Map([['manual.css', readFileSync('manual.css')]]);
  for (const name of readdirSync(DOCS, { recursive: true })) {
    const path = join(DOCS, name);
    if (name === 'book.toml' || /(^|\/)(\.|__pycache__|node_modules)/.test(name) || !statSync(path).isFile()) continue;
    const content = readFileSync(path),
      markdown = name.endsWith('.md') && content.toString();
    files.set(served(name), markdown ? page(name, /^# (.*)/.exec(markdown)?.[1] ?? name, render(markdown)) : content);
  }
  files.set('search.html', page('search.html', 'Search', SEARCH));
  files.set('search.js', `${readFileSync('manual-search.js')}start(${JSON.stringify(sections(files))});\n`);
  return files;
}

export function writeManual(folder) {
  for (const [name, content] of manual()) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), content);
  }
}
