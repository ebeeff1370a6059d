// Gauges, colours, named states, last week and calendar ranges, as the guide to dashboards describes them.
// The device `fan` has a critical alarm on its flow, a level that was 1.5 a week ago and is 3.5 now, and an open door.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspectAt } = require('./person');

async function nameStates(page, given) {
  drover(given, 'definitions', 'put', 'device-type', 'vent', { readings: { door: {} } });
  await page.at('/types/vent?view=form');
  await page.button('Add states').click();
  await page.getByLabel('States, one on each line').fill('true = Open\nfalse = Closed');
  await Promise.all([page.waitForResponse(/PutType$/), page.button('Save').click()]);
  drover(given, 'twins', 'patch', 'fan', '--tags', { deviceType: 'vent', limit: 4.5 });
}

async function addWidgets(page) {
  const fill = async (fields) => {
    for (const [name, value] of Object.entries(fields)) await page.getByLabel(name, { exact: true }).fill(value);
  };
  await page.button('Edit').click();
  await page.getByLabel('Shown as').selectOption('gauge');
  await page.getByLabel('Shape').selectOption('bar');
  await fill({ Label: 'Tank', Reading: 'level', Minimum: '6', Maximum: '5' });
  assert.match(await page.getByLabel('Maximum').evaluate((field) => field.validationMessage), /above the minimum/);
  await fill({ Minimum: '0' });
  await page.button('Add widget').click();
  await page.getByLabel('Shown as').selectOption('chart');
  await page.getByLabel('Compare with').selectOption('7d');
  await fill({ Label: 'Weeks', Reading: 'level', Minimum: '0' });
  await page.button('Add widget').click();
  await page.button('Save').click();
  await page.button('Edit').waitFor();
}

async function gauges(page, given, { widgetOf, has }) {
  await nameStates(page, given);
  drover(given, 'rules', 'put', 'full', '--when', 'level > tags.limit', '--enable');
  drover(given, 'rules', 'put', 'refill', '--when', 'level < 1', '--alarm', 'none', '--desired', { fill: true }, '--enable');
  const widgets = [
    { show: 'figure', label: 'Flow', reading: 'flow' },
    { show: 'figure', label: 'Door', reading: 'door' },
    { show: 'gauge', label: 'Arc', reading: 'flow', min: 0, max: 10 },
  ];
  drover(given, 'definitions', 'put', 'dashboard', 'vents', { deviceType: 'vent', widgets });
  await page.at('/dashboards/vents?span=1h');
  await addWidgets(page);
  assert.deepEqual(drover(given, 'definitions', 'list', 'dashboard').find(({ name }) => name === 'vents').document.widgets.slice(3), [
    { show: 'gauge', label: 'Tank', reading: 'level', min: 0, max: 5, bar: true },
    { show: 'chart', label: 'Weeks', reading: 'level', min: 0, compare: '7d' },
  ]);

  const [flow, door, arc, tank, weeks] = ['Flow', 'Door', 'Arc', 'Tank', 'Weeks'].map((label) => widgetOf(page, label));
  await has(door, 'Open');
  await has(tank, '3.5');
  await tank.getByRole('img', { name: 'Scale from 0 to 5, alarm above 4.5', exact: true }).waitFor();
  await has(weeks, /Level\s*3\.5.*7 days earlier\s*1\.5/s);
  const mark = (widget) => widget.getByRole('img', { name: /^critical/ });
  for (const widget of [flow, arc]) await mark(widget).waitFor();
  assert.deepEqual([await mark(door).count(), await mark(tank).count()], [0, 0]);
  assert.deepEqual(await inspectAt(page, 'dashboard-gauges', { width: 320, height: 900 }), []);

  await page.visit('/dashboards/vents?span=last-month');
  await page.settled();
  assert.match(await page.locator('.paper').textContent(), /^1 \w+ \d{4} 00:00:00 to 1 \w+ \d{4} 00:00:00/);
  await page.button('Back to now').click();
  await has(tank, '3.5');
  await page.visit('/dashboards/vents?span=this-month');
  await page.settled();
  assert.match(await page.locator('.paper').textContent(), /^1 \w+ \d{4} 00:00:00 to /);
}

module.exports = { gauges };
