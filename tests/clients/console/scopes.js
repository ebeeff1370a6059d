// People with a scope, in the fleet of `scopes/fleet.py`. Everything that they must not see has the word "south" in it.
'use strict';

const assert = require('node:assert/strict');
const { addresses, drover, inspect, say, signedIn } = require('./person');

const SCOPE = "tags.site = 'north'";

module.exports = {
  /** An administrator limits a policy. Its holder opens each page, acknowledges, sends a command, adds a device, and saves a dashboard and a rule. */
  async scoped(browser, given) {
    const access = await signedIn(browser, given);
    await access.open('Access');
    await access.button('Add a policy').click();
    await access.getByLabel('Name', { exact: true }).fill('shift');
    await access.getByLabel('Scope (optional)').fill(SCOPE);
    for (const right of ['service-connect', 'registry-write']) await access.getByLabel(right).check();
    await access.button('Add').click();
    await access.getByRole('row', { name: 'shift' }).getByText(SCOPE).waitFor();
    await access.at('/devices/z-south');
    await access.button('Edit tags').click();
    await access.getByRole('form', { name: 'Tags' }).locator('input').first().fill('site.hall');
    await access.getByText('time under another value').waitFor();
    await access.at('/devices/z-south/manage');
    await access.button('Change customer').click();
    await access.getByLabel('Tag that names the customer').fill('site');
    await access.getByLabel('New customer').fill('east');
    await access.button('Move with a history cutoff').click();
    await access.getByLabel('New customer').waitFor({ state: 'detached' });
    await access.at('/devices/z-south');
    await access.getByText('site: east').first().waitFor();
    await access.close();
    say('seen access');

    const key = drover(given, 'policies', 'list').find(({ name }) => name === 'shift').primaryKey;
    const page = await signedIn(browser, { ...given, policy: 'shift', key }, { bypassCSP: true }), refused = [];
    page.on('response', (response) => response.headers()['grpc-status'] === '7' && refused.push(response.url()));
    await page.answer('^Too hot at n-pump');
    assert.deepEqual(await inspect(page, 'scoped'), []);
    say('seen overview');
    const links = await addresses(page);
    const shown = { '/devices': 'n-gate~lamp', '/messages': 'n-fan', '/dashboards/pumps': 'n-gate', '/sql?q=SELECT device FROM devices': 'n-gate~lamp', '/cluster': 'requires access to the whole fleet' };
    const more = ['/devices/n-pump', '/devices/n-pump/log', '/devices/n-gate~lamp', '/alarms/n-pump/hot', `/?to=${new Date().toISOString()}`];
    for (const address of new Set([...links, ...Object.keys(shown), ...more])) {
      await page.evaluate((to) => (history.pushState(null, '', to), dispatchEvent(new PopStateEvent('popstate'))), address);
      if (shown[address]) await page.locator('main').getByText(shown[address]).first().waitFor();
      await page.settled();
      assert.doesNotMatch(await page.locator('body').innerText(), /south|unreachable/, address);
      assert.deepEqual([...(await page.getByRole('alert').allInnerTexts()), ...page.errors, ...refused], [], address);
      say(`seen ${address}`);
    }

    say('seen all');

    // A message links to the alarm of the group.
    await page.at(`/alarms/${encodeURIComponent(drover(given, 'alarms', 'list')[0].deviceId)}/hot`);
    await page.locator('.split > aside').getByText('n-pump').first().waitFor();
    await page.at('/');
    await page.button('Acknowledge').click();
    await page.answer('^(?!Too hot)\\w');
    await page.at('/devices/n-fan');
    await page.button('Send command').click();
    await page.getByLabel('Command (text or JSON)').fill('start');
    await page.button('Send').click();
    await page.getByText('start', { exact: true }).first().waitFor();
    await page.at('/devices?add=1');
    await page.getByLabel('Device ids, one per line').fill('n-added');
    await page.button('Add 1 device').click();
    await page.getByText('1 device added.').waitFor();
    await page.at('/dashboards');
    await page.getByLabel('New dashboard name').fill('Our pumps');
    await page.button('Create dashboard').click();
    await page.button('Edit').click();
    await page.getByLabel('Title').fill('Our own pumps');
    await page.button('Save').click();
    await page.button('Edit').waitFor();
    await page.at('/rules?new=1');
    await page.getByRole('textbox', { name: 'Alarm condition' }).fill('temperature > 10');
    await page.answer('would have raised \\d+ alarm');
    assert.doesNotMatch(await page.locator('body').innerText(), /south/);
    await page.getByLabel('Name', { exact: true }).fill('ours');
    await page.button('Enable').click();
    await page.waitForURL(/rules\/ours(%40|@)/);
    const owned = (kind) => drover(given, 'definitions', 'list', kind).filter(({ document }) => document.scope === SCOPE).map(({ document }) => document.title ?? document.when);
    assert.deepEqual([owned('dashboard'), owned('rule')], [['Our own pumps'], ['temperature > 10']]);
    assert.equal(drover(given, 'commands', 'list', 'n-fan').length, 1);
    assert.deepEqual([...page.errors, ...refused], []);
  },
};
