// Scenarios about what has happened: the fleet of an earlier time, and the way of a message.
'use strict';

const assert = require('node:assert/strict');
const { drover, say, signedIn } = require('./person');

module.exports = {
  /** Devices, twins, readings and alarms change. An earlier time brings all of them back, and the twin is restored. */
  async past(browser, given) {
    drover(given, 'devices', 'create', 'gone');
    drover(given, 'definitions', 'put', 'dashboard', 'shift', { widgets: [{ device: 'pump-1', reading: 'temperature', show: 'figure' }] });
    drover(given, 'twins', 'patch', 'pump-1', '--tags', { area: 'Dock' }, '--desired', { rate: 1 });
    const then = drover(given, 'devices', 'log', 'pump-1').at(-1).enqueuedTime;
    drover(given, 'twins', 'patch', 'pump-1', '--tags', { area: 'Yard' }, '--desired', { rate: 2 });
    drover(given, 'devices', 'delete', 'gone');
    for (const id of ['new-1', 'new-2']) drover(given, 'devices', 'create', id);
    drover(given, 'commands', 'send', 'new-1', 'restart');
    say('changed');
    const page = await signedIn(browser, given);
    await page.answer('^No open alarms');

    await page.at(`/?span=10m&to=${then}`);
    for (const [name, answer, shown] of [
      ['Overview', '^The pump is too warm at pump-1.* Not acknowledged at', '21.5'],
      ['Alarms', '^1 alarm was open at', 'Unacknowledged'],
      ['Commands', '^No command was sent', 'Send to many'],
      ['Query', '^2 rows', '"Dock"'],
      ['Messages', 'arrived before', '21.5'],
      ['Cluster', '^Every shard', 'This page shows the current state.'],
      ['Rules', '^1 rule is enabled', 'too-warm'],
      ['Access', 'policies grant access to this hub', 'iothubowner'],
      ['Dashboards', '^1 dashboard', 'pump-1'],
      ['shift', '^shift', '21.5'],
      ['Devices', '^2 devices at', '21.5'],
    ]) {
      await (name === 'shift' ? page.link(name).click() : page.open(name));
      await page.answer(answer);
      // The time stays in the address, also on the pages that have no menu of ranges.
      assert.equal(await page.getByRole('region', { name: 'Time', exact: true }).count(), ['Rules', 'Access', 'Dashboards'].includes(name) ? 0 : 1, name);
      await page.locator('main').getByText(shown).first().waitFor();
      await page.picture(`${name.toLowerCase()}-past`);
    }
    say('listed');
    assert.deepEqual(await page.locator('a.id').allInnerTexts(), ['pump-1', 'gone'], 'the one with the alarm is first');
    await page.getByLabel('Search', { exact: true }).fill("area = 'Dock'");
    await page.answer('^1 of 2 devices matched');
    await page.button('Back to now').click();
    await page.answer('^No device matches');
    await page.goBack();
    await page.link('pump-1').click();
    await page.answer('^Temperature was 21.5 °C at pump-1. The pump is too warm');
    const [{ twin }] = drover(given, 'devices', 'state', 'pump-1', '--at', then);
    await page.getByText(`area: ${twin.tags.area}`).waitFor();
    assert.match(await page.button('Send command').getAttribute('title'), /History is read-only/);

    await page.button('Show more sections').click();
    await page.link('Compare').click();
    await page.getByRole('row', { name: 'desired.rate 1 2' }).waitFor();
    await page.link('Then').click();
    await page.button('Restore this twin').click();
    await page.getByRole('row', { name: 'tags.area "Yard" "Dock"' }).waitFor();
    await page.picture('restore');
    drover(given, 'twins', 'patch', 'pump-1', '--tags', { seen: true });
    await page.button('Restore 2 values').click();
    await page.getByText('nothing was restored').waitFor();
    await page.button('Restore 3 values').click();
    await page.answer('^Temperature is 17');
    assert.deepEqual(drover(given, 'twins', 'get', 'pump-1')[0].tags, { area: 'Dock' });
    say('restored');

    // By pointer, by keyboard and by typing.
    await page.button('Earlier').click();
    await page.answer('^There was no device pump-1');
    await page.keyboard.press('l');
    await page.answer('^Temperature is 17');
    await page.getByLabel('Range').selectOption('typed');
    await page.getByLabel('From', { exact: true }).fill('2020-03-01T08:00');
    await page.getByLabel('To', { exact: true }).fill('2020-03-01T09:30');
    await page.button('Show').click();
    await page.answer('^There was no device pump-1 at 1 Mar 2020 09:30');
    assert.deepEqual(page.errors, []);
  },

  /** A message leads to the alarm that it caused. For a device from which nothing comes, the page has the reason. */
  async traces(browser, given) {
    const page = await signedIn(browser, given);
    const [{ shard, body }] = drover(given, 'devices', 'log', 'pump-1', '--source', 'alarms');
    await page.open('Messages');
    await page.locator(`a[href="/messages/${shard}:${body.causeOffset}"]`).click();
    await page.answer('^This message from pump-1 is stored on 1 disk. The rule too-warm raised an alarm.');
    await page.getByText('Received by node 1').waitFor();
    await page.getByText(/With today's rule and tags: temperature \d.* True/s).waitFor();
    await page.link('The pump is too warm').click();
    await page.getByText('Open the valve.').waitFor();
    await page.at('/messages/0:999999');
    await page.answer('has expired or does not exist');
    await page.at('/messages?device=stranger');
    await page.getByText('Refused by node 1').waitFor();
    await page.picture('refused');
    assert.deepEqual(page.errors, []);
  },
};
