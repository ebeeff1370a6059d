// Tests the manual as the hub serves it, and the links to it. `npm run check` runs this.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { manual } from './manual.js';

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
    [...html.matchAll(/<(a|img|link) [^>]*?(?:href|src)="([^"]*)"/g)]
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
