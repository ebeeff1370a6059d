// The JSON API in a browser: the sample on an origin of its own, and the console's page.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { drover, inspect, launch, person, say, signedIn } = require('./person');

const SAMPLE = path.join(__dirname, '../../../docs/samples/web/index.html');

async function usesSample(browser, given, token) {
  const page = await person(browser, given);
  const connect = async (host) => {
    await page.goto(`http://${host}:${given.port}/`);
    await page.getByLabel('Hub').fill(given.url);
    await page.getByLabel('Token').fill(token);
    await page.button('Connect').click();
  };
  await connect('127.0.0.1');
  await page.getByText(`Is http://127.0.0.1:${given.port} in api.origins`).waitFor();

  await connect('localhost');
  await page.getByText('The pump is too warm').waitFor();
  assert.deepEqual(await page.getByRole('option').allTextContents(), ['pump-1']);
  // The page does not show when its stream has begun, so the pump sends until the line has two points.
  const headers = { authorization: drover(given, 'devices', 'sas-token', 'pump-1')[0].sasToken };
  for (let sent = 0; !(await page.locator('polyline').getAttribute('points')).includes(' '); sent++) {
    assert.ok(sent < 2_000, await page.locator('body').innerText());
    const response = await page.request.post(`${given.url}/devices/pump-1/messages/events?api-version=2021-04-12`, { headers, data: { temperature: 23 } });
    assert.equal(response.status(), 204);
  }
  await page.getByText('temperature: 23').waitFor();
  await page.button('Acknowledge').click();
  await page.getByText('The pump is too warm (acknowledged)').waitFor();
  await page.getByLabel('Command').fill('cool down');
  await page.button('Send').click();
  await page.getByText('The command is queued.').waitFor();
}

async function triesApi(browser, given, token, options) {
  const page = await signedIn(browser, given, options);
  await page.at('/api');
  await page.answer('^The API has \\d{3} methods');
  await page.getByLabel('Find a method').fill('newest');
  await page.link('GetNewestReadings').click();
  await page.getByLabel('Token').fill(token);
  await page.getByRole('textbox', { name: 'Request body' }).fill('{"deviceId": "pump-1"}');
  await page.button('Execute').click();
  await page.locator('.live-responses-table').getByText('"name": "temperature"').waitFor();
  return page;
}

module.exports = {
  async api(browser, given) {
    const [{ token }] = drover(given, 'policies', 'token', 'service');
    const server = http.createServer((_, response) => response.setHeader('content-type', 'text/html').end(fs.readFileSync(SAMPLE)));
    await once(server.listen(given.port, '127.0.0.1').unref(), 'listening');
    // The option of a context may not cover preflight requests, which belong to no page.
    const trusting = await launch('--ignore-certificate-errors');
    await usesSample(trusting, given, token).finally(() => trusting.close());
    say('sent');

    const page = await triesApi(browser, given, token);
    assert.deepEqual(page.errors, [], 'the policy of the page blocks nothing, and nothing is loaded from elsewhere');
    assert.deepEqual(await inspect(await triesApi(browser, given, token, { bypassCSP: true }), 'api-method'), []);
  },
};
