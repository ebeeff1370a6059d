// A scenario in which a person changes many devices.
'use strict';

const assert = require('node:assert/strict');
const { drover, signedIn } = require('./person');

module.exports = {
  async jobs(browser, given) {
    const page = await signedIn(browser, given);
    const fill = async (fields) => {
      for (const [label, text] of Object.entries(fields)) await page.getByLabel(new RegExp(`^${label}`)).fill(text);
    };
    await page.at('/jobs?new=1');
    await fill({ Name: 'north', 'Target devices': 'pump' });
    await page.getByLabel('Operation').selectOption('tags');
    await fill({ 'Name of tag 1': 'site', 'Value of tag site': 'north' });
    await page.getByText('1 device matches now.').waitFor();
    await page.picture('new-job');
    await page.button('Start now').click();
    await page.answer('north is completed: 1 of 1 device succeeded');
    await page.link('pump-1').waitFor();

    await page.at('/jobs?new=1');
    await page.getByLabel('Operation').selectOption('method');
    await fill({ Name: 'reboot', 'Target devices': '*', Method: 'reboot', 'Time to wait': '5m' });
    await page.button('Start now').click();
    await page.getByRole('cell', { name: 'running' }).waitFor();
    await page.button('Cancel job').click();
    await page.getByRole('cell', { name: 'skipped' }).waitFor();
    await page.picture('job');
    await page.open('Jobs');
    await page.answer('No job is running');
    await page.picture('two-jobs');

    const tomorrow = new Date(Date.now() + 86_400_000).toISOString().slice(0, 16);
    await page.at('/jobs?new=1');
    await fill({ Name: 'later', 'Target devices': 'pump', Patch: '{"rate": 9}', Start: tomorrow });
    await page.button('Schedule').click();
    await page.answer(`^later starts at .*${tomorrow.slice(-5)}`);
    await page.open('Jobs');
    await page.answer('^No job is running, 1 is scheduled');

    await page.at('/configurations?new=1');
    await page.button('Add a metric').click();
    await fill({ Name: 'slow', 'Target devices': 'site =', Desired: '{"rate": 5}', Metric: 'all', Query: 'SELECT * FROM devices' });
    await page.button('Save and apply').click();
    await page.getByRole('alert').getByText('the text ends').waitFor();
    await fill({ 'Target devices': "site = 'north'" });
    await page.button('Save and apply').click();
    await page.answer('slow is applied to 1 of 1');
    await fill({ Priority: '7' });
    await page.button('Save and apply').click();
    await page.picture('configuration');
    const [{ document, metrics }] = drover(given, 'configurations', 'get', 'slow');
    assert.deepEqual([document.priority, document.desired, metrics], [7, { rate: 5 }, { all: 1 }]);
    await page.open('Configurations');
    await page.link('slow').click();
    await page.button('Delete').click();
    await page.button('Confirm deletion').click();
    await page.answer('No configurations yet');
    assert.deepEqual(page.errors, []);
  },
};
