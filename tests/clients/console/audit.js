// A scenario in which an administrator finds the deletion of a route in the audit log, compares its versions, and restores it.
// Looking at pages adds no record.
'use strict';

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { DEADLINE, drover, eachPage, inspect, PATIENCE, say, signedIn } = require('./person');

const MARKUP = "<img src=x onerror='window.hacked=1'>";

/** Opens every page, and then shows the keys of one device. Only that is a read of a secret. */
async function looks(page, given) {
  drover(given, 'devices', 'create', 'pump-2');
  drover(given, 'modules', 'create', 'pump-1', 'filter');
  assert.match(JSON.stringify(drover(given, 'enrollments', 'put', 'line-1', '--group')), /"primaryKey":"[\w+/=]{20,}"/);
  drover(given, 'definitions', 'put', 'dashboard', 'shift', { widgets: [{ show: 'switch', device: 'pump-1', property: 'run' }] });
  await eachPage(page, () => {}, { dashboard: '/dashboards/shift', device: '/devices/pump-1', keys: '/devices/pump-1/keys', module: '/devices/pump-1?module=filter' });
  for (const words of [['devices', 'list'], ['modules', 'list', 'pump-1'], ['policies', 'list']]) execFileSync(given.program, [...words, ...given.hub], { timeout: DEADLINE });
  await page.at('/devices/pump-2/keys');
  await page.button('Show keys').click();
  await page.button('Copy key').first().waitFor();
  // A node records its events together, about once a second.
  const reads = () => drover(given, 'audit', '--category', 'secret').map(({ action, target, protocol }) => `${action} ${target} ${protocol}`);
  const shown = 'device.read-secret pump-2 console', deadline = Date.now() + PATIENCE;
  while (!reads().includes(shown)) assert.ok(Date.now() < deadline, `${shown} is not in ${reads()}`);
  // The command line has printed the restored route, and the keys of the enrollment.
  assert.deepEqual(new Set(reads()), new Set([shown, 'route.read-secret erp grpc', 'enrollment-group.read-secret line-1 grpc']));
}

module.exports = {
  async audits(browser, given) {
    const route = { url: 'mqtt://erp@127.0.0.1:1/plant', enabled: false, password: 'planted' };
    for (const site of ['north', MARKUP.replaceAll("'", '')]) drover(given, 'definitions', 'put', 'route', 'erp', { ...route, condition: `site = '${site}'` });
    drover(given, 'definitions', 'delete', 'route', 'erp');
    drover(given, 'devices', 'create', 'pump-1');
    drover(given, 'twins', 'patch', 'pump-1', '--desired', { rate: 5 });
    const page = await signedIn(browser, given, { bypassCSP: true }), found = [];
    const look = async (name) => {
      found.push(...(await inspect(page, name)));
      assert.equal(await page.locator('main img').count(), 0, name);
      assert.doesNotMatch(await page.locator('main').innerText(), /planted/);
    };

    await page.open('Audit log');
    await page.getByRole('row').filter({ hasText: 'session.sign-in' }).filter({ hasText: 'console' }).waitFor();
    await look('audit');
    await page.getByLabel('Category').selectOption('administration');
    await page.getByRole('searchbox', { name: 'Action' }).fill('route.del');
    await page.getByRole('searchbox', { name: 'Action' }).press('Enter');
    await page.answer('^1 record matches. The newest is route.delete by iothubowner');
    assert.match(page.url(), /category=administration&action=route\.del/);

    await page.link('erp').click();
    await page.answer('^The route erp has 2 earlier versions. The last was deleted by iothubowner');
    await page.getByRole('button', { name: /Replaced/ }).click();
    await page.locator('del').filter({ hasText: 'north' }).waitFor();
    await page.locator('ins').filter({ hasText: '<img' }).waitFor();
    await look('versions');
    const restore = page.getByRole('button', { name: /^Restore version/ });
    assert.equal(await restore.getAttribute('title'), 'Enter the secrets first.');
    await page.getByLabel('Secret: password').fill('typed');
    // Only a final deletion is undone by a version.
    drover(given, 'definitions', 'delete', 'deleted-route', drover(given, 'routes', 'deleted')[0].name);
    await restore.click();
    await page.getByRole('status').filter({ hasText: 'was restored' }).waitFor();
    const [{ document }] = drover(given, 'definitions', 'get', 'route', 'erp');
    assert.deepEqual([document.condition, document.password], ["site = 'north'", 'typed']);
    assert.equal(drover(given, 'audit', '--action', 'route.create')[0].protocol, 'console');
    say('restored');
    await looks(page, given);
    assert.deepEqual([...found, ...page.errors], []);
    say('done');
  },
};
