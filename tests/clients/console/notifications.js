// A person on call follows the link of a mail, and an administrator sets up who is told.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspect, person, say, signedIn } = require('./person');
const { signInAtProvider, startProvider } = require('./provider');

async function acknowledge(browser, given) {
  await startProvider(given, { ada: { name: 'Ada Byron', groups: ['shift'] } }, [{ group: 'shift', role: 'operator' }]);
  const page = await person(browser, given, { bypassCSP: true, viewport: { width: 390, height: 844 } });
  await page.goto(given.link);
  await page.answer('Sign in');
  say('opened');
  await signInAtProvider(page, 'ada');
  say('signed in');
  const alarm = page.getByRole('complementary', { name: 'Selected alarm' });
  const told = alarm.getByRole('list', { name: 'Who was told' });
  await told.getByText('shift raised').waitFor();
  await told.getByText('manager not acknowledged in time').waitFor();
  assert.equal(page.url(), given.link);
  await page.picture('alarm-from-mail');
  await alarm.getByRole('button', { name: 'Acknowledge', exact: true }).click();
  await alarm.getByText(/^Acknowledged by .*ada/).waitFor();
  assert.deepEqual([...(await inspect(page, 'alarm-told')), ...page.errors], []);
  await page.context().close();
  say('acknowledged');
}

async function administer(browser, given) {
  const page = await signedIn(browser, given, { bypassCSP: true });
  await page.at('/audit');
  await page.getByRole('row').filter({ hasText: 'ada' }).filter({ hasText: /acknowledge/i }).waitFor();

  await page.open('Notifications');
  await page.answer('1 notification sends alarms to 2 contacts');
  await page.link('New contact').click();
  await page.getByLabel('Name', { exact: true }).fill('chat');
  await page.getByLabel('Type').selectOption('Slack');
  await page.getByLabel('Webhook URL').fill(`${given.hooks}/services/PLANTED-token`);
  await page.button('Create contact').click();
  await page.button('Send a test to chat').click();
  await page.getByText('The test was sent.').waitFor();

  // Saving a contact keeps its secret, which the form never shows.
  await page.link('chat').click();
  assert.equal(await page.getByLabel('Webhook URL').inputValue(), `${given.hooks}/{password}`);
  await page.getByText('More settings').click();
  const found = await inspect(page, 'contact');
  say('inspected');
  await page.button('Save').click();
  await page.getByRole('form').waitFor({ state: 'detached' });
  assert.equal(drover(given, 'routes', 'get', 'chat')[0].route.password, 'services/PLANTED-token');

  await page.link('night').click();
  await page.button('Add a step').click();
  await page.getByRole('group', { name: /^Step 3/ }).getByLabel('chat').check();
  found.push(...(await inspect(page, 'notification')));
  await page.button('Save').click();
  await page.getByText('then after 15m chat').waitFor();
  say('edited');

  await page.link('chat').click();
  await page.button('Delete').click();
  await page.button('Confirm deletion').click();
  await page.getByRole('alert').getByText(/notification night names it/).waitFor();
  assert.deepEqual([...found, ...page.errors], []);
}

module.exports = {
  async onCall(browser, given) {
    await acknowledge(browser, given);
    await administer(browser, given);
  },
};
