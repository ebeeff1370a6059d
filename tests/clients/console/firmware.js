// A scenario in which a person rolls out firmware to two pumps. The first installs it, the second fails, and the first is rolled back.
'use strict';

const assert = require('node:assert/strict');
const { createHash, randomBytes } = require('node:crypto');
const { drover, inspect, say, signedIn } = require('./person');

const MARKUP = "<img src=x onerror='window.hacked=1'>";

async function upload(page, name, buffer) {
  await page.button('Upload image').click();
  await page.getByLabel('Image file').setInputFiles({ name, buffer, mimeType: 'application/octet-stream' });
  await page.button('Upload').click();
}

/** The hub refuses a name with markup. A broken upload resumes with the part that is missing. */
async function uploads(page, given) {
  await upload(page, 'pump-1.0.bin', randomBytes(100));
  await page.getByRole('cell', { name: 'pump:1.0' }).waitFor();

  const image = randomBytes(2_500_000), headers = { 'content-type': 'application/grpc-web+proto', 'grpc-status': '8', 'grpc-message': 'the disk is full' };
  let parts = 0, isFull = true, stored = 0, bothStored;
  const isLastPart = new Promise((done) => (bothStored = done));
  page.on('response', (response) => response.url().endsWith('/UploadPart') && ++stored === 2 && bothStored());
  await page.route('**/UploadPart', (route) => (++parts === 3 && isFull ? isLastPart.then(() => route.fulfill({ headers })) : route.continue()));
  await upload(page, 'pump-2.0.bin', image);
  await page.getByRole('alert').getByText('The disk is full.').waitFor();
  isFull = false;
  const resume = page.getByRole('button', { name: /^(Resume upload|Upload)$/ });
  await page.getByLabel('Name', { exact: true }).fill(MARKUP);
  await resume.click();
  await page.getByRole('alert').getByText(/name/i).waitFor();
  say('refused');
  await page.look('upload');
  say('inspected');
  await page.getByLabel('Name', { exact: true }).fill('pump');
  await page.getByLabel('Only from these versions').fill('1.0');
  await resume.click();
  await page.getByRole('cell', { name: 'pump:2.0' }).waitFor();
  assert.equal(parts, 4, 'only the refused part is sent again');
  assert.equal(drover(given, 'firmware', 'list').find(({ id }) => id === 'pump:2.0').sha256, createHash('sha256').update(image).digest('hex'));
}

/** Says which device has an open offer. */
async function offered(page) {
  say(`offered ${await page.getByRole('row').filter({ hasText: 'Offered' }).getByRole('link').innerText()}`);
}

module.exports = {
  async firmware(browser, given) {
    const page = await signedIn(browser, given, { bypassCSP: true }), found = [];
    page.look = async (name) => {
      found.push(...(await inspect(page, `firmware-${name}`)));
      assert.equal(await page.locator('main img').count(), 0, name);
    };
    await page.open('Firmware');
    await page.answer('^1.0 is on 67 % of devices');
    await page.getByRole('link', { name: MARKUP }).waitFor();
    say('signed in');
    await uploads(page, given);
    say('uploaded');

    await page.button('New campaign').click();
    await page.getByLabel('Target devices').fill('pump');
    await page.getByText('2 devices match now.').waitFor();
    await page.getByLabel(/^Phases/).fill('1, 100%');
    await page.getByLabel('Soak time').fill('1s');
    await page.getByText('More:').click();
    await page.getByLabel('Wait for approval').check();
    await page.look('form');
    say('inspected');
    await page.button('Start campaign').click();
    await offered(page);
    await page.button('Approve phase 2').waitFor();
    await page.button('Pause').click();
    await page.answer('^Paused');
    await page.button('Resume').click();
    await page.button('Approve phase 2').waitFor();

    const reader = await signedIn(browser, { ...given, ...given.reader });
    await reader.at('/firmware/pump-2.0');
    assert.equal(await reader.button('Approve phase 2').getAttribute('aria-disabled'), 'true');
    await reader.open('Firmware');
    await reader.answer('Campaign pump-2.0 is awaiting approval');

    await page.getByRole('cell', { name: 'Updated' }).waitFor();
    await page.button('Approve phase 2').click();
    await offered(page);
    await page.answer('^Stopped in phase 2: 1 of 1 device failed.* Rolling back');
    say('rolling back');
    await page.answer('Rolled back 1 of 1 device');
    await reader.answer('^1.0 is on 67 % of devices. Campaign pump-2.0 was rolled back');
    const failed = page.getByRole('row').filter({ hasText: `Failed: ${MARKUP}` });
    await failed.waitFor();
    await page.look('rolled-back');

    await failed.getByRole('link').click();
    await page.getByRole('region', { name: 'Firmware' }).getByText(MARKUP).waitFor();
    await page.link('Log').click();
    await page.getByText(`update to 2.0 in the campaign pump-2.0: failed (${MARKUP})`).waitFor();
    assert.deepEqual([...found, ...page.errors, ...reader.errors, await page.evaluate(() => window.hacked)], [undefined]);
  },
};
