// Tests the manual as the hub serves it, and the links to it. `npm run check` runs this.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { find } from './manual-search.js';
import { manual, sections } from './manual.js';

const files = manual();

/** Whether an address, relative to a page of the manual, leads to a file and an anchor in it. */
function resolves(address, page) {
  const { pathname, hash } = new URL(address, `https://hub/manual/${page}`),
    content = files.get(pathname.replace('/manual/', ''));
  return content !== undefined && (!hash || content.includes(` id="${decodeURIComponent(hash.slice(1))}"`));
}

test('each link and picture of the manual resolves, and no picture needs the internet', () => {
  const pages = [...files].filter(([name]) => name.endsWith('.html'));
  const broken = pages.flatMap(([name, html]) =>
    [...html.matchAll(/<(a|img|link|script) [^>]*?(?:href|src)="([^"]*)"/g)]
      .filter(([, tag, address]) => !(tag === 'a' && /^(\w+:|\/$)/.test(address)) && !resolves(address, name))
      .map(([, , address]) => `${name}: ${address}`),
  );
  assert.ok(pages.length > 100);
  assert.deepEqual(broken, []);
});

test('each page of the console links to a page of the manual', () => {
  const addresses = [...readFileSync('src/pages.ts', 'utf8').matchAll(/manual: '([^']*)'/g)].map(([, it]) => it);
  assert.ok(addresses.length > 20);
  assert.deepEqual(
    addresses.filter((address) => !resolves(address, '')),
    [],
  );
});

test('a search needs all words, ignores case, and ranks titles before phrases', () => {
  const all = [
    { address: 'words', title: 'Mail', text: 'A letter to a dead address.' },
    { address: 'phrase', title: 'Webhooks', text: `${'First this. '.repeat(30)}It becomes a dead letter.` },
    { address: 'title', title: 'Routes › Dead letters', text: 'Replay them (all).' },
    { address: 'page', title: 'Dead letters', text: 'Replay them.' },
    { address: 'one-word', title: 'Health', text: 'The route is dead.' },
  ];
  const addresses = (query) => find(all, query).map(({ address }) => address);
  assert.deepEqual(addresses(' DEAD  letter'), ['page', 'title', 'phrase', 'words']);
  assert.deepEqual(addresses('(all'), ['title']);
  assert.deepEqual(addresses(' '), []);
  assert.match(find(all, 'dead letter')[2].excerpt, /^….{20,80} dead letter\.$/);
});

test('the search finds prose, tables and commands as they are written, and each result resolves', () => {
  const all = sections(files);
  const best = (query) => find(all, query)[0]?.address;
  assert.equal(best('dead letters'), 'guides/routes.html#dead-letters');
  assert.equal(best('stream_offset integer, bigint position'), 'reference/routes.html#postgresql');
  assert.equal(best(`--condition "tags.site = 'north' > 30"`), 'guides/routes.html#send-only-some-messages');
  assert.ok(all.length > 500);
  assert.deepEqual(
    all.filter(({ address }) => !resolves(address, '')),
    [],
  );
});

test('only the page of the search loads a script, and each page links to it', () => {
  const pages = [...files].filter(([name]) => name.endsWith('.html'));
  const having = (text) => pages.filter(([, html]) => html.includes(text)).map(([name]) => name);
  assert.deepEqual(having('<script'), ['search.html']);
  assert.equal(having('/search.html">Search</a>').length, pages.length);
});
