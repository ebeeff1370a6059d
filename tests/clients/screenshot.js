// Takes the README's screenshot of a temporary hub with the demo (`make screenshot`). Arguments: the program and the PNG file.
'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');
const { launch, person } = require('./console/person');

/** A cold room of the demo gets warm within two minutes. */
const ALARM_MS = 5 * 60_000;

async function signInLink(output) {
  for await (const line of readline.createInterface(output)) {
    const [link] = /https:\S+#sign-in=\S+/.exec(line) ?? [];
    if (link) return link;
  }
  throw new Error('the hub stopped before it was ready');
}

async function capture(browser, link, file) {
  const page = await person(browser, { url: new URL(link).origin }, { viewport: { width: 1520, height: 820 } });
  await page.goto(link);
  await page.settled();
  console.log('Waiting for an alarm of the demo');
  await page.at('/dashboards/night-shift?span=10m');
  await page.locator('main').getByRole('img', { name: /^high/ }).first().waitFor({ timeout: ALARM_MS });
  await page.settled();
  await page.screenshot({ path: file });
}

async function main() {
  const [program, file] = process.argv.slice(2), browser = await launch();
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'drover-screenshot-'));
  const hub = spawn(program, ['dev', '--demo', '--data', folder, '--ports', '19400'], { stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(hub, 'exit');
  try {
    await capture(browser, await signInLink(hub.stdout), file);
  } finally {
    hub.kill();
    await Promise.all([exited, browser.close()]);
    fs.rmSync(folder, { recursive: true });
  }
}

main();
