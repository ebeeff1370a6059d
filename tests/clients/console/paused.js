// A scenario in which an administrator reviews what a restored hub holds, cancels one command, and resumes the hub.
'use strict';

const assert = require('node:assert/strict');
const { drover, inspect, person, say, signedIn } = require('./person');
const { signInAtProvider, startProvider } = require('./provider');

module.exports = {
  async resumes(browser, given) {
    drover(given, 'jobs', 'patch', 'slower', '--devices', '*', '--desired', { rate: 5 });
    const page = await signedIn(browser, given, { bypassCSP: true });
    // The hub calls no other system yet, except an identity provider.
    await startProvider(given, { grace: { name: 'Grace Hopper', groups: ['it'] } }, [{ group: 'it', role: 'viewer' }]);
    const grace = await person(browser, given);
    await grace.at('/');
    await signInAtProvider(grace, 'grace');
    await grace.link('Grace Hopper').waitFor();
    say('signed in');
    await page.button('Review').click();
    await page.link('slower').waitFor();
    await page.getByRole('row').filter({ hasText: 'plant/mode' }).waitFor();
    const found = await inspect(page, 'paused');
    say('inspected');
    const row = page.getByRole('row').filter({ hasText: 'flush' });
    await row.getByRole('button', { name: 'Cancel' }).click();
    await row.waitFor({ state: 'detached' });
    await page.button('Resume and send').click();
    await page.button('Confirm: send 1 command').click();
    // This hub has no backup.url, so it cannot know what was revoked.
    await page.getByLabel('I have repeated the revocations').check();
    await page.button('Confirm: send 1 command').click();
    await page.getByText('are paused').waitFor({ state: 'detached' });
    assert.deepEqual([...found, ...page.errors], []);
    say('done');
  },
};
