// Scenarios in which people arrange the hub: dashboards, devices, keys and policies.
'use strict';

const assert = require('node:assert/strict');
const { drover, person, say, signedIn } = require('./person');

/** `given` for a policy that every new hub has. */
function as(given, policy) {
  const key = drover(given, 'policies', 'list').find(({ name }) => name === policy).primaryKey;
  return { ...given, policy, key, hub: given.hub.map((word) => word.replace(/SharedAccessKeyName=.*/, `SharedAccessKeyName=${policy};SharedAccessKey=${key}`)) };
}

module.exports = {
  /** An operator, who does not manage the hub, makes a dashboard while somebody else changes it. */
  async dashboards(browser, given) {
    const [operator, reader] = [as(given, 'service'), as(given, 'serviceRead')], page = await signedIn(browser, operator);
    await page.at('/devices/pump-1');
    await page.button('Watch').click();
    await page.getByLabel('New dashboard name').fill('Night shift');
    await page.button('Create dashboard').click();
    await page.picture('watch');
    await page.link('Night shift').click();
    await page.button('Edit').click();
    await page.getByLabel('Device', { exact: true }).fill('pump-1');
    await page.getByLabel('Reading', { exact: true }).fill('temperature');
    await page.getByLabel('Shown as').selectOption('figure');
    await page.button('Add widget').click();
    await page.button('Move up').last().click();
    drover(given, 'definitions', 'put', 'dashboard', 'night-shift', { widgets: [] });
    await page.button('Save').click();
    await page.getByText('Another user saved this dashboard').waitFor();
    await page.picture('dashboard-edited');
    await page.button('Save').click();
    await page.button('Edit').click();
    await page.button('Delete dashboard').click();
    await page.button('Undo').click();
    await page.answer('^Night shift$');

    const other = await signedIn(browser, reader), first = other.locator('main li').first();
    await other.at('/dashboards/night-shift');
    await first.getByText('21.5 °C').waitFor();
    await other.settled();
    say('shown');
    await first.getByText('22.5 °C').waitFor();
    await other.getByRole('img', { name: /^Temperature: 22.5/ }).waitFor();
    assert.match(await other.button('Edit').getAttribute('title'), /Requires the permission service-connect/);
    // The hub decides, not the button. Dashboards open no kind that has secrets.
    assert.throws(() => drover(reader, 'definitions', 'delete', 'dashboard', 'night-shift'), /lacks a permission/);
    for (const words of [['list', 'policy'], ['put', 'route', 'out', {}], ['delete', 'policy', 'device']]) assert.throws(() => drover(operator, 'definitions', ...words), /lacks a permission/);
    assert.deepEqual([...page.errors, ...other.errors], []);
  },

  /** Devices are added and get one command; one gets a new key and a module, and is disabled for a while; a policy comes and goes. */
  async manages(browser, given) {
    const page = await signedIn(browser, given);
    await page.link('Add more devices').click();
    await page.getByLabel('Device ids, one per line').fill('pump-2\nvalve-1');
    await page.button('Add 2 devices').click();
    await page.getByText('2 devices added.').waitFor();
    await page.getByLabel('Search', { exact: true }).fill('pump');
    await page.answer('^2 of 3 devices match');
    await page.link('Send them a command').click();
    await page.getByLabel('Command (text or JSON)').fill('flush');
    await page.button('Send to 2 devices').click();
    say('sent');
    await page.answer('^flush: 1 of 2 completed, 1 pending');
    await page.link('pump-2').click();
    await page.button('Cancel').click();
    await page.getByText('Cancelled before delivery.').waitFor();
    for (const body of ['open', 'close']) drover(given, 'commands', 'send', 'pump-2', body);
    await page.button('Cancel all 2').click();
    await page.getByText('2 commands cancelled.').waitFor();

    await page.at('/devices/pump-1/keys');
    await page.button('Show keys').click();
    await page.button('Copy key').first().waitFor();
    const key = page.locator('.key code').first(), old = await key.innerText();
    await page.button('Regenerate').first().click();
    await page.button('Confirm: this disconnects the device').click();
    await page.answer('It has been offline');
    say(`key ${await key.filter({ hasNotText: old }).innerText()}`);
    await page.answer('^Temperature is');
    await page.button('Show more sections').click();
    await page.link('Modules').click();
    await page.getByLabel('New module name').fill('filter');
    await page.button('Add module').click();
    await page.link('filter').waitFor();
    await page.button('Disable').click();
    await page.answer('It is disabled');
    await page.at('/devices/pump-1/keys');
    await page.button('Show keys').waitFor();
    await page.button('Disconnect').waitFor({ state: 'detached' });
    say('disabled');
    await page.button('Enable').click();
    await page.button('Disable').waitFor();
    say('enabled');
    await page.button('Disconnect').click();
    await page.getByText('Connection closed.').waitFor();
    say('ended');

    const isThere = () => drover(given, 'policies', 'list').some(({ name }) => name === 'wall');
    await page.open('Access');
    await page.button('Add a policy').click();
    await page.getByLabel('Name', { exact: true }).fill('wall');
    await page.button('Add').click();
    await page.getByRole('row', { name: /^wall/ }).getByRole('button', { name: 'Delete' }).dblclick();
    await page.settled();
    assert.ok(isThere(), 'it asks first, even after a double click');
    await page.button('Delete wall: its clients lose access').click();
    await page.getByText('wall was deleted.').waitFor();
    assert.ok(!isThere());
    await page.open('Cluster');
    await page.button('Pause moves').click();
    await page.getByText('Moves are paused.').waitFor();
    await page.button('Resume moves').click();
    await page.button('Pause moves').waitFor();
    await page.button('Add a node').click();
    await page.getByText('drover node --join').waitFor();
    assert.deepEqual(page.errors, []);
  },

  /** A search is saved for everybody. Then a node is drained, and used again. */
  async drains(browser, given) {
    const page = await signedIn(browser, given);
    await page.at('/devices?q=pump');
    await page.button('Save this search').click();
    await page.getByLabel('Name of this search').fill('pumps');
    await page.button('Save').click();
    await page.getByRole('button', { name: /^pumps ?1$/ }).waitFor();
    assert.deepEqual(drover(given, 'definitions', 'list', 'query').map(({ name }) => name), ['pumps']);

    await page.open('Cluster');
    await page.button('Drain').nth(2).click();
    await page.button('Drain: 0 devices will reconnect elsewhere').click();
    await page.button('Undrain').click();
    await page.button('Drain').nth(2).waitFor();
    assert.deepEqual(page.errors, []);
  },

  /** The stopped replica of `given.shard` is rebuilt. */
  async rebuilds(browser, given) {
    const page = await signedIn(browser, given);
    await page.at(`/cluster?shard=${given.shard}`);
    await page.getByRole('row', { name: /^Node 1 stopped/ }).waitFor();
    await page.button('Rebuild replica').click();
    await page.getByRole('row', { name: /^Node 1 (follower|leader)/ }).waitFor();
    assert.deepEqual(page.errors, []);
  },

  /** With a client certificate of a policy there is nothing to type. */
  async certificate(browser, given) {
    const [certPath, keyPath] = given.files;
    const page = await person(browser, given, { clientCertificates: [{ origin: given.url, certPath, keyPath }] });
    await page.at('/');
    await page.answer('^The hub is ready');
    assert.equal(await page.button('Sign out').getAttribute('title'), 'Signed in as serviceRead');
  },
};
