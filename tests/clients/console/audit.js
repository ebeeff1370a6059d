// A scenario in which an administrator finds the deletion of a route in the audit log, compares its versions, and restores it.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspect, say, signedIn } = require('./person');

const MARKUP = "<img src=x onerror='window.hacked=1'>";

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

    await page.link('Audit log').click();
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
    await restore.click();
    await page.getByRole('status').filter({ hasText: 'was restored' }).waitFor();
    const [{ document }] = drover(given, 'definitions', 'get', 'route', 'erp');
    assert.deepEqual([document.condition, document.password], ["site = 'north'", 'typed']);
    assert.equal(drover(given, 'audit', '--action', 'route.create')[0].protocol, 'console');
    assert.deepEqual([...found, ...page.errors], []);
    say('done');
  },
};
