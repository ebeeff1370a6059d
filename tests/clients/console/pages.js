// Scenarios that look at every page: for accessibility, in unusual states, with hostile data, and at rest.
'use strict';

const assert = require('node:assert/strict');
const { addresses, drover, eachPage, inspect, loadedKb, MENU, overflow, person, say, signedIn, signIn, STREAM, TABS, WALL } = require('./person');

/** The parts of a device, one of its messages, and a dashboard with one of its readings. */
function pagesOf(given, device, reading, label) {
  drover(given, 'definitions', 'put', 'dashboard', 'shift', { title: label, widgets: [{ device, reading, label }, { device, reading, show: 'figure' }] });
  const { shard, offset } = drover(given, 'devices', 'log', device, '--source', 'telemetry').at(-1), address = `/devices/${encodeURIComponent(device)}`;
  return { device: address, log: `${address}/log`, compare: `${address}/compare`, past: `${address}?to=${new Date().toISOString()}`, trace: `/messages/${shard}:${offset}`, dashboard: '/dashboards/shift' };
}

/** While calls get no answer, a page shows its name and its link to the manual, and never says that there is nothing. */
async function stalls(browser, given) {
  drover(given, 'devices', 'create', 'pump-1');
  const line = { device: 'pump-1', reading: 'temperature' };
  drover(given, 'definitions', 'put', 'dashboard', 'shift', { widgets: [line, { ...line, lines: [{ ...line, reading: 'flow' }] }] });
  const page = await person(browser, given);
  const said = () => page.locator('main').evaluate((main) => [main.innerText, ...[...main.querySelectorAll('[aria-label]')].map((it) => it.getAttribute('aria-label'))].join('\n'));
  let stalled = /./;
  await page.route('**/drover.admin.v1.*/*', (route) => stalled.test(route.request().url()) || route.continue());
  await signIn(page, given);
  assert.ok((await page.locator(`${MENU} a`).count()) <= 9, 'the menu has at most nine entries');
  for (const address of [...(await addresses(page)), '/devices/pump-1', '/dashboards/shift', '/messages/0:0']) {
    await page.visit(address);
    await page.locator('main h1').waitFor({ state: 'attached' });
    await page.locator(`${TABS} [aria-current]`).waitFor();
    assert.match(await page.link('Manual').getAttribute('href'), /^\/console\/manual\/\w+\/.*\.html/, address);
    assert.doesNotMatch(await said(), /\b(No|None|Nothing|Nobody|no data|no readings?)\b/, address);
    say(`seen ${address}`);
  }
  // The device and the dashboard arrive, but not what they show.
  stalled = /\.(Readings|Messages|Commands)\//;
  const chart = page.getByRole('img', { name: /: loading$/ });
  for (const [address, shown] of [['/devices/pump-1', chart], ['/devices/pump-1/commands', page.locator('main').getByText('Loading…')], ['/dashboards/shift', chart.nth(1)]]) {
    await page.at(address);
    await shown.first().waitFor();
    assert.doesNotMatch(await said(), /no data|no reading|none pending|no recent/i, address);
    say(`seen ${address}`);
  }
  // An empty answer for one range says nothing about the next one.
  for (const [address, text, span] of [['/commands', 'No command was sent', '7d'], ['/devices/pump-1/messages', 'No messages between', '30d']]) {
    const none = page.locator('main').getByText(text);
    stalled = /^$/;
    await page.at(address);
    await none.waitFor();
    stalled = /\.Messages\//;
    await page.getByLabel('Range').selectOption(span);
    await none.waitFor({ state: 'detached' });
    say(`seen ${address}`);
  }
  assert.deepEqual(page.errors, []);
  await page.context().close();
}

module.exports = {
  /** Every page in light, in dark and on a narrow phone, with a picture of each. */
  async pages(browser, given) {
    drover(given, 'enrollments', 'put', 'line-1', '--group');
    const more = {
      enrollment: '/enrollments?group=line-1',
      ...pagesOf(given, 'pump-1', 'temperature', 'The pump stays cool.'), keys: '/devices/pump-1/keys', modules: '/devices/pump-1/modules', mailbox: '/devices/pump-1/commands',
      alarm: '/alarms/pump-1/too-warm', rule: '/rules/too-warm', 'new-rule': '/rules?new=1&when=temperature%20%3E', missing: '/devices/nothing', nowhere: '/nowhere',
    };
    const page = await signedIn(browser, given, { bypassCSP: true }), found = [];
    const look = async (name) => found.push(...(await inspect(page, name, name === 'wall' ? WALL : undefined)));
    await eachPage(page, look, { ...more, wall: '/?wall' });
    await page.goBack();
    await page.route('**/console/session', (route) => route.abort(), { times: 1 });
    await page.button('Sign out').click();
    await page.getByText('this browser is still signed in').waitFor();
    await page.reload();
    await page.button('Sign out').click();
    await page.answer('^Sign in');
    await look('sign-in');
    assert.deepEqual(found, []);
    say('seen all');
  },

  /** Every page of an empty hub has an answer. If the hub refuses its calls, it shows the reason. If they stall, it claims nothing. */
  async states(browser, given) {
    const page = await signedIn(browser, given);
    await eachPage(page, async (name) => {
      assert.deepEqual(await page.getByRole('alert').allInnerTexts(), [], name);
      await page.picture(`${name}-empty`);
    });
    // The id of a device cannot add a command to the line that a person pastes.
    await page.at('/');
    await page.getByLabel('Device id').fill("a'$(b)");
    await page.button('Add device').click();
    await page.getByText("-u 'a'\\''$(b)' -P").waitFor();
    const headers = { 'content-type': 'application/grpc-web+proto', 'grpc-status': '14', 'grpc-message': 'shard 1 has no leader' };
    await page.route('**/drover.admin.v1.*/*', (route) => route.fulfill({ headers }));
    await page.reload();
    await page.settled();
    await eachPage(page, async (name) => {
      await page.getByRole('alert').filter({ hasText: 'Shard 1 has no leader.' }).first().waitFor();
      await page.picture(`${name}-error`);
    }, { device: '/devices/pump-1', dashboard: '/dashboards/shift', trace: '/messages/0:0' });
    await stalls(browser, given);
    say('seen all');
  },

  /** The node of the page is killed while a chart runs. The chart goes on, and so does every other page. */
  async failover(browser, given) {
    const page = await signedIn(browser, given);
    await page.at('/devices/pump-1');
    await page.getByRole('img', { name: /^Temperature: 1 / }).waitFor();
    say('shown');
    await page.getByRole('img', { name: /^Temperature: 2 .* between 1 and 2/ }).waitFor();
    // The device may have gone again by then: what counts is its reading.
    await page.answer('Temperature (is|was) 2 ');
    say('gone on');
    await page.getByText('The hub is unreachable.').waitFor({ state: 'detached' });
    await eachPage(page, async (name) => {
      if (name === 'overview' || name === 'cluster') await page.answer('^Node 1 is unreachable. Every shard has a leader.');
      else await page.getByRole('alert').first().waitFor({ state: 'detached' });
      await page.picture(`${name}-node-down`);
    });
    say('seen all');
  },

  /** Ids, tags and values with markup, and very long ones, are text and nothing else. */
  async hostile(browser, given) {
    const more = pagesOf(given, given.device, '[[<b>heat</b>]]', `<img src=x onerror='window.hacked=4'>${'x'.repeat(10_000)}`);
    const page = await signedIn(browser, given);
    await eachPage(page, async (name) => {
      await page.picture(`${name}-hostile`);
      assert.equal(await page.evaluate(() => window.hacked), undefined, name);
      // The editor has pictures of its own, without a source.
      assert.equal(await page.locator('main img:not(.cm-widgetBuffer), main script, main iframe').count(), 0, name);
      assert.deepEqual(await overflow(page), [], name);
    }, { ...more, rule: '/rules/hostile' });
    say('seen all');
  },

  /** Every chart of extreme readings is drawn, and no page fails on the JSON values of twins. */
  async values(browser, given) {
    const widgets = given.readings.map((reading) => ({ device: 'pump-1', reading, width: 2 }));
    drover(given, 'definitions', 'put', 'dashboard', 'extremes', { widgets });
    const page = await signedIn(browser, given);
    for (const address of ['/devices', '/', '/alarms', '/query', '/devices/pump-1', '/devices/pump-1/log', '/dashboards/extremes']) {
      await page.at(address);
      await page.settled();
      assert.deepEqual([...page.errors, ...(await page.getByRole('alert').allInnerTexts())], [], address);
      if (address === '/devices') await page.getByRole('button', { name: 'Only Firmware {"toString":1}' }).waitFor();
      say(`seen ${address}`);
    }
    await page.getByRole('img', { name: /between/ }).nth(widgets.length - 1).waitFor();
    await page.picture('extremes');
    assert.deepEqual(page.errors, []);
    say('seen all');
  },

  /** The first load is small. Each page has one stream, and makes no call while time passes and nothing happens. */
  async rests(browser, given) {
    const page = await signedIn(browser, given), calls = () => page.evaluate(() => window.calls);
    await page.settled();
    const size = await loadedKb(page);
    assert.ok(size > 20 && size <= 150, `the first load has ${size} KB`);
    await page.clock.install();
    await page.at('/');
    await page.getByLabel('Range').selectOption('24h');
    await eachPage(page, async (name) => {
      // The first seconds may have the end of the load, or of a bucket of a chart. A page that polls is never quiet.
      // This clock outruns the hub's heartbeats, so the page sometimes takes its stream for dead, and opens another after a pause.
      let seen = await calls();
      const streams = () => seen.filter(({ isEnded, name }) => !isEnded && /Follow|Watch|Tail/.test(name)).map((call) => call.name);
      for (let attempts = 1, before = -1; before !== seen.length || !streams().length; attempts++) {
        assert.ok(attempts <= 8, `${name} has no stream, or keeps asking: ${seen.slice(before).map((call) => call.name)}`);
        before = seen.length;
        await page.clock.runFor(4_000);
        await page.settled();
        seen = await calls();
      }
      assert.deepEqual(streams(), [STREAM], name);
    }, { device: '/devices/pump-1', followed: '/query?live=1' });
    await page.answer('^1 device matches now');
    drover(given, 'devices', 'create', 'pump-2');
    await page.answer('^2 devices match now');
    say('seen all');
  },
};
