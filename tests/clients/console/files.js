// A scenario in which an administrator adds devices and readings from files, and then manages one of the devices.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspect, say, signedIn } = require('./person');

const csv = (...lines) => ({ name: 'a.csv', mimeType: 'text/csv', buffer: Buffer.from(lines.join('\r\n')) });

module.exports = {
  async files(browser, given) {
    const page = await signedIn(browser, given, { bypassCSP: true });
    const says = (text) => page.getByRole('status').filter({ hasText: text }).waitFor();
    const ids = () => drover(given, 'devices', 'list').map(({ deviceId }) => deviceId).sort();

    await page.at('/devices?add=1');
    await page.button('From a CSV file').click();
    await page.getByLabel('CSV file of devices').setInputFiles(csv('id;password;site', 'truck-1;first secret;north', 'truck-2;;south', 'truck-3'));
    await says('Choose what the column site is.');
    await page.getByLabel('Column site').selectOption('tag');
    await says('0 devices added, 2 to add, 1 line refused.');
    await page.button('Add 2 devices').click();
    await says(/2 devices added.*Download the generated passwords/s);
    assert.deepEqual(drover(given, 'twins', 'get', 'truck-2')[0].tags, { site: 'south' });
    await page.getByLabel('Search', { exact: true }).fill('tags.site = n');
    await page.locator(`datalist option[value="tags.site = 'north'"]`).waitFor({ state: 'attached' });

    const ago = (hours) => new Date(Date.now() - hours * 3_600_000).toISOString();
    await page.at('/devices/truck-1/manage');
    await page.button('Import readings').click();
    await page.getByLabel('CSV or JSON lines').setInputFiles(csv('time;temperature;door', `${ago(3)};4,5;shut`, `${ago(2)};9;open`, 'noon;1;open'));
    await page.button('Preview').click();
    await says(/3 lines read,\s+4 readings\s+found/);
    await page.getByText('Line 4: noon is no time').waitFor();
    await page.button('Import').click();
    await says(/4 readings\s+stored/);
    await page.at('/devices/truck-1');
    await page.getByRole('img', { name: /^Door: states open.*shut/ }).waitFor();
    const found = await inspect(page, 'states');

    await page.link('Keys').click();
    await page.button('Replace the password').click();
    await page.getByLabel('Keep the present one valid').check();
    await page.button('Replace').click();
    await says('Copy the new one now');
    await page.button('Revoke the former password').click();
    await says('The former password is no longer valid.');

    const remove = async () => {
      await page.button('Delete device').click();
      await page.button('Delete').click();
      await page.button('Undelete device').waitFor();
      assert.deepEqual(ids(), ['truck-2']);
    };
    await page.link('Manage').click();
    await remove();
    await page.button('Undelete device').click();
    await remove();
    await page.button('Erase history').click();
    await page.button('Erase').click();
    await page.getByRole('alert').filter({ hasText: 'Type truck-1 to confirm' }).waitFor();
    await page.getByLabel('Type the id to confirm').fill('truck-1');
    await page.button('Erase').click();
    await says('backups that were made before now');
    await page.button('Undelete device').waitFor({ state: 'detached' });
    assert.deepEqual([...found, ...page.errors], []);
    say('done');
  },
};
