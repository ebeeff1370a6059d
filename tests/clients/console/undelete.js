// A scenario in which an administrator brings back a route and devices, one of which was created again.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspect, say, signedIn } = require('./person');

module.exports = {
  async undeletes(browser, given) {
    const [, ...fleet] = ['stolen', 'pump-1', 'pump-2', 'pump-3'].map((id) => {
      const [{ generationId }] = drover(given, 'devices', 'create', id);
      drover(given, 'devices', 'delete', id);
      return generationId;
    });
    drover(given, 'devices', 'create', 'pump-2');
    drover(given, 'routes', 'put', 'erp', '--to', 'https://erp.example/events', '--disabled');
    drover(given, 'routes', 'delete', 'erp');
    const page = await signedIn(browser, given, { bypassCSP: true });
    const row = (text) => page.getByRole('row').filter({ hasText: text });

    await page.open('Deleted');
    await page.answer('^4 devices and 1 route can be undeleted');
    const found = await inspect(page, 'deleted');
    await row('erp.example').getByRole('button', { name: 'Undelete' }).click();
    await page.answer('^4 devices can be undeleted');
    await row('pump-1').getByRole('button', { name: 'Select from here' }).click();
    await page.button('Undelete 3 devices').click();
    await page.getByRole('status').filter({ hasText: '2 devices were undeleted. 1 failed.' }).waitFor();
    await page.getByLabel('Replace devices').check();
    await page.button('Undelete 1 device').click();
    await page.getByRole('status').filter({ hasText: '1 device was undeleted.' }).waitFor();
    assert.deepEqual(drover(given, 'devices', 'list').map((it) => it.generationId).sort(), fleet.sort());
    assert.equal(drover(given, 'routes', 'list').length, 1);
    assert.deepEqual([...found, ...page.errors], []);
    say('done');
  },
};
