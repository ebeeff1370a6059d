// Renders the manual in docs/ as static pages, which each node serves below /console/manual/. They have no script.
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

function page(name, markdown) {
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
  const top = posix.relative(posix.dirname(name), '.') || '.';
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escaped(/^# (.*)/.exec(markdown)?.[1] ?? name)}, the Drover manual</title>
<link rel="stylesheet" href="${top}/manual.css">
<nav><a href="${top}/index.html">The Drover manual</a><a href="${top}/SUMMARY.html">Contents</a><a href="/">Console</a></nav>
<main>
${marked.parse(markdown)}</main>
</html>
`;
}

/** The content of each file, by the name under which it is served. */
export function manual() {
  const files = new Map([['manual.css', readFileSync('manual.css')]]);
  for (const name of readdirSync(DOCS, { recursive: true })) {
    const path = join(DOCS, name);
    if (name === 'book.toml' || /(^|\/)(\.|__pycache__|node_modules)/.test(name) || !statSync(path).isFile()) continue;
    files.set(served(name), name.endsWith('.md') ? page(name, readFileSync(path, 'utf8')) : readFileSync(path));
  }
  return files;
}

export function writeManual(folder) {
  for (const [name, content] of manual()) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), content);
  }
}
