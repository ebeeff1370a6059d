// The scenario of a device that does not speak Azure's dialect: adding it, the broker's page, and editing its type.
'use strict';

const assert = require('node:assert/strict');
const { inspect, say, signedIn } = require('./person');

module.exports = {
  /** A device posts with the password that the page shows. A draft of its type is tried, saved, and makes it a gateway. */
  async anyDevice(browser, given) {
    const page = await signedIn(browser, given, { bypassCSP: true });
    say('signed in');
    await page.link('Another kind of device').click();
    await page.getByRole('radio', { name: 'Any MQTT device', checked: true }).waitFor();
    assert.match(await page.locator('fieldset label').nth(1).innerText(), /^Azure SDK/);
    await page.getByLabel('Device id').fill('boiler');
    await page.button('Add device').click();
    await page.answer('Waiting for its first message');
    const password = await page.getByRole('row', { name: /^Password/ }).getByRole('cell').first().innerText();
    const headers = { authorization: `Basic ${btoa(`boiler:${password}`)}` };
    const post = async (topic, data) => (await page.request.post(`${given.url}/ingest/${topic}`, { headers, data: Buffer.from(data) })).status();
    assert.equal(await post('kitchen/light', 'on'), 403);
    await page.getByText('Denied: the sender may not publish').waitFor();
    assert.equal(await post('boiler/mode', 'eco'), 204);
    await page.answer('^The first message from boiler has arrived');
    say('arrived');
    const found = await inspect(page, 'add-device');
    say('heard');

    const misspelt = { authorization: `Basic ${btoa(`bolier:${password}`)}` };
    assert.equal((await page.request.post(`${given.url}/ingest/boiler/mode`, { headers: misspelt })).status(), 401);
    await page.open('Broker');
    await page.getByText('An unknown client: no device or MQTT user has this user name').waitFor();
    await page.getByRole('region', { name: 'Topics' }).getByRole('listitem').filter({ hasText: /mode\s+eco/ }).waitFor();
    await page.getByText('kitchen/light was denied: the topic belongs to the device kitchen').waitFor();
    say('broker');

    await page.open('Device types');
    await page.link('generic').click();
    await page.getByText('1 message tried. None fails, and none would change.').waitFor();
    const draft = { own: ['{device}/#'], children: {}, up: [{ topic: '{device}/probes/{child}' }, { decode: 'json' }] };
    await page.getByRole('textbox', { name: 'The type, as JSON' }).fill(JSON.stringify(draft));
    await page.getByText('1 message tried. 1 fails, and 1 would change.').waitFor();
    say('tried');
    found.push(...(await inspect(page, 'type')));
    await page.button('Save').click();
    await page.answer('^generic is in effect.$');
    say('saved');

    assert.deepEqual([await post('boiler/mode', 'eco'), await post('boiler/probes/top', '{"level": 3}')], [204, 204]);
    await page.at('/devices/boiler/messages');
    await page.getByText('Not decoded:').waitFor();
    await page.link('Children').click();
    await page.link('top').click();
    await page.answer('^Level was 3 at boiler~top');
    await page.visit('/');
    await page.answer('^No open alarms. \\d devices? sends? by HTTPS or through another client.$');
    await page.visit('/devices');
    await page.answer('None is offline.$');
    assert.deepEqual([...found, ...page.errors], []);
  },
};
