// A scenario in which a person puts a drawing and a map on a dashboard. The drawing tries to run scripts and to load from other hosts.
'use strict';

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const { drover, inspect, inspectAt, say, signedIn, WALL } = require('./person');

const TILES = 'https://tiles.example/';
const OPEN_TILES = 'https://tile.openstreetmap.org/';
const TILE = '<svg xmlns="http://www.w3.org/2000/svg" width="256" height="256"><path d="M0 0h256v256H0z" fill="#eee"/><path d="M0 90h256M70 0v256" stroke="#fff" stroke-width="5"/></svg>';

/** The lower left part of this drawing has the colour of lines in draw.io. It must stand out from the empty rest. */
async function showsInTheDark(page, given) {
  const svg = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 800 400" style="color-scheme: light dark;"><path d="M0 300h400v100H0z" style="fill: light-dark(#000, #fff)"/></svg>';
  const file = path.join(given.shots, 'themed.svg');
  fs.writeFileSync(file, svg);
  drover(given, 'drawings', 'put', 'hall-1', file);
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.reload();
  const shot = await page.locator('[data-theme=dark] .paper img').screenshot();
  const [ink, paper] = await page.evaluate(async (bytes) => {
    const context = new OffscreenCanvas(100, 100).getContext('2d');
    context.drawImage(await createImageBitmap(new Blob([new Uint8Array(bytes)])), 0, 0, 100, 100);
    return [10, 90].map((x) => context.getImageData(x, 88, 1, 1).data[1]);
  }, [...shot]);
  assert.ok(ink > paper + 128, `the ink has the brightness ${ink}, and the paper ${paper}`);
}

/** Every way that an SVG has to run or to load something. The comment makes it larger than a drawing may be when stored. */
const hostile = (elsewhere) => `<?xml version="1.0"?><?xml-stylesheet href="${elsewhere}/sheet"?>
  <svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 800 400" onload="fetch('${elsewhere}/onload')">
    <script>top.hacked = 1; fetch('${elsewhere}/script')</script><script href="${elsewhere}/file"/>
    <style>@import url(${elsewhere}/import); rect { fill: none; stroke: #555; stroke-width: 3 }</style>
    <rect x="80" y="80" width="240" height="240" rx="20"/><rect x="480" y="140" width="200" height="120"/><path d="M320 200h160" stroke="#555"/>
    <image href="${elsewhere}/image" width="1" height="1"/><use href="${elsewhere}/use#a"/>
    <foreignObject width="1" height="1"><div xmlns="http://www.w3.org/1999/xhtml">
      <iframe src="${elsewhere}/frame"/><link rel="preconnect" href="${elsewhere}"/><meta http-equiv="refresh" content="0;url=${elsewhere}/refresh"/>
    </div></foreignObject><!-- ${'pipe '.repeat(400_000)} -->
  </svg>`;

/** A bitmap of noise, which no format can make small. */
function photo(side) {
  const header = Buffer.alloc(54);
  header.write('BM');
  for (const [at, value] of [[2, 54 + 3 * side * side], [10, 54], [14, 40], [18, side], [22, side], [26, (24 << 16) | 1]]) header.writeUInt32LE(value, at);
  return Buffer.concat([header, randomBytes(3 * side * side)]);
}

/** Streets are off at first. Each choice reloads the page, which then has another policy. */
async function chooseStreets(page, given) {
  const hosts = async () => (await page.evaluate(() => fetch('/', { headers: { accept: 'text/html' } }).then(({ headers }) => headers.get('content-security-policy')))).split('data:')[1];
  const open = () => page.getByRole('button', { name: 'Streets', exact: true }).first().click();
  assert.equal(await hosts(), '');
  await page.context().route(`${OPEN_TILES}**`, (route) => route.fulfill({ contentType: 'image/svg+xml', body: TILE }));
  await open();
  await page.getByText(/Browsers will contact that server.*light use/s).waitFor();
  assert.deepEqual(await inspect(page, 'streets'), []);
  const asked = page.waitForRequest(`${OPEN_TILES}**`);
  await page.button('Save and reload').click();
  assert.equal((await asked).headers().referer, `${new URL(page.url()).origin}/`);
  await page.getByRole('link', { name: '© OpenStreetMap contributors' }).first().waitFor();
  assert.equal(await hosts(), ' https://tile.openstreetmap.org');

  await open();
  await page.getByLabel('Streets from').selectOption('other');
  await page.getByLabel('Tile URL').fill('https://tiles.example; script-src *;/{z}/{x}/{y}.png');
  await page.button('Save and reload').click();
  await page.getByText('give an https:// URL with one host').waitFor();
  drover(given, 'branding', 'set', '--tiles', `${TILES}{z}/{x}/{y}.png`, '--attribution', '© Example <b>maps</b>');
  await page.reload();
  // Requests to other hosts count as errors. From here on, there must be none to the former server.
  assert.deepEqual(page.errors.splice(0).filter((error) => ![OPEN_TILES, TILES].some((tiles) => error.startsWith(tiles))), []);
}

/** Each view finds the asset `depot` by a condition, calls it by its name, and rounds its reading. */
async function findAsset(page, given) {
  const devices = "tags.deviceType = 'station'";
  drover(given, 'types', 'put', 'station', { every: '1s', readings: { power: { formula: 'truck.load / 7', unit: 'kW' } } });
  drover(given, 'assets', 'put', 'depot', { type: 'station', inputs: { truck: 'truck' } });
  drover(given, 'twins', 'patch', 'depot', '--tags', { name: 'North yard', location: { type: 'Point', coordinates: [8.5, 47.4] } });
  drover(given, 'rules', 'put', 'busy', '--devices', devices, '--when', 'power > 1', '--text', 'High demand', '--enable');
  assert.deepEqual(drover(given, 'query', `SELECT deviceId FROM devices WHERE ${devices}`), [{ deviceId: 'depot' }]);
  assert.deepEqual(drover(given, 'query', 'SELECT COUNT() AS n FROM devices'), [{ n: 602 }]);
  const widgets = [{ show: 'alarms', devices }, { show: 'map', devices }, { show: 'figure', reading: 'power' }];
  drover(given, 'definitions', 'put', 'dashboard', 'stations', { deviceType: 'station', widgets });
  await page.at('/dashboards/stations?span=1h');
  await page.getByRole('link', { name: /^High demand\s+North yard/ }).waitFor();
  await page.getByRole('application', { name: /^Map: 1 device/ }).waitFor();
  await page.locator('main li').filter({ hasText: /Power, North yard.*3\.21 kW/s }).waitFor();
  await page.at('/alarms?q=north+y');
  await page.getByRole('link', { name: 'High demand' }).first().waitFor();
  await page.at('/rules/busy');
  await page.getByText('1 device matches now.').waitFor();
}

async function placeValues(page, svg) {
  await page.button('Edit').click();
  await page.getByLabel('Shown as').selectOption('drawing');
  const choose = (name, mimeType, buffer) => page.locator('input[type=file]').setInputFiles({ name, mimeType, buffer });
  await choose('notes.svg', 'image/svg+xml', Buffer.from('<html>no drawing</html>'));
  await page.getByText('The browser cannot show this image').waitFor();
  await choose('yard.png', 'image/png', photo(1_000));
  await page.getByRole('img', { name: 'The drawing yard' }).waitFor();
  await choose('Hall 1.svg', 'image/svg+xml', Buffer.from(svg));
  await page.getByRole('img', { name: 'The drawing hall-1' }).waitFor();
  assert.equal(await page.getByRole('button', { name: 'Streets', exact: true }).count(), 0, 'its reload would lose the draft');
  say('uploaded');

  const sheet = page.locator('.surface'), at = async (x, y) => sheet.boundingBox().then((box) => [box.x + box.width * x, box.y + box.height * y]);
  await page.button('Add a value').click();
  await page.getByLabel('Device', { exact: true }).fill('truck');
  await page.getByLabel('Reading', { exact: true }).fill('load');
  await page.button('load').hover();
  await page.mouse.down();
  await page.mouse.move(...(await at(0.25, 0.5)), { steps: 3 });
  await page.mouse.up();
  await page.button('Add a value').click();
  await page.getByLabel('Reading', { exact: true }).fill('lat');
  for (const key of ['Shift+ArrowRight', 'Shift+ArrowRight', 'ArrowUp']) await page.button('lat').press(key);
  assert.deepEqual(await inspect(page, 'drawing-editor'), []);
  await page.button('Add widget').click();
  await page.button('Save').click();
  await page.button('Edit').waitFor();
}

module.exports = {
  async maps(browser, given) {
    let connections = 0;
    const elsewhere = net.createServer((socket) => (connections++, socket.destroy())).listen(0, '127.0.0.1').unref();
    await once(elsewhere, 'listening');
    const svg = hostile(`https://127.0.0.1:${elsewhere.address().port}`), tiles = [];
    const page = await signedIn(browser, given, { bypassCSP: true });
    await page.context().route(`${TILES}**`, (route) => route.fulfill({ contentType: 'image/svg+xml', body: TILE }));
    await page.answer('^1 device is offline, 1 is connected');
    await page.getByRole('img', { name: 'north: 300 devices, 0 offline' }).waitFor();
    await page.getByRole('img', { name: 'Without site: 2 devices, 1 offline' }).waitFor();
    say('counted');

    const moving = { show: 'map', label: 'Moving', devices: 'NOT IS_DEFINED(tags.site)', tracks: true };
    drover(given, 'definitions', 'put', 'dashboard', 'site', { title: 'Site', widgets: [moving, { show: 'map', label: 'All' }] });
    await page.at('/dashboards/site?span=1h');
    await chooseStreets(page, given);
    await placeValues(page, svg);
    const [dragged, pressed] = drover(given, 'definitions', 'get', 'dashboard', 'site')[0].document.widgets[2].points;
    assert.ok(Math.abs(dragged.x - 25) < 1 && Math.abs(dragged.y - 50) < 1, JSON.stringify(dragged));
    assert.deepEqual(pressed, { device: 'truck', reading: 'lat', x: 50, y: 39.5 });
    say('placed');

    // This browser obeys the page's policy.
    const strict = await signedIn(browser, given);
    await strict.context().route('https://*.example/**', (route) => (tiles.push(route.request().url()), route.fulfill({ contentType: 'image/svg+xml', body: TILE })));
    const policy = (await strict.at('/dashboards/site?span=1h')).headers()['content-security-policy'];
    assert.match(policy, /^default-src 'self';[^*]*; img-src 'self' blob: data: https:\/\/tiles\.example$/);
    await strict.getByRole('link', { name: /^Load\s+21\.5/ }).waitFor();
    await strict.getByRole('application', { name: /^All: 602 devices/ }).waitFor();
    await strict.getByText('© Example <b>maps</b>').first().waitFor();
    const find = async (id) => {
      await strict.getByRole('application', { name: /^Moving: 2 devices/ }).waitFor();
      await strict.getByLabel('Find a device on Moving').fill(id);
      await strict.keyboard.press('Enter');
    };
    await find('buoy');
    await strict.getByText('47.31000, 8.57000, not connected').waitFor();
    await find('truck');
    await strict.getByText('47.37000, 8.50000').waitFor();
    const calls = await strict.evaluate(() => window.calls.map(({ name }) => name));
    assert.ok(calls.includes('Positions/GetTrack') && calls.length < 60, String(calls));
    say('shown');
    await strict.getByRole('link', { name: /^Load\s+22\.5/ }).waitFor();
    await strict.getByText('47.39000, 8.55000').waitFor();
    await strict.at(`/dashboards/site?span=1h&to=${new Date(given.between).toISOString()}`);
    await strict.getByRole('link', { name: /^Load\s+21\.5/ }).waitFor();
    await strict.settled();
    await find('truck');
    await strict.getByText(/47\.35000, 8\.50000, at/).waitFor();
    say('moved');
    assert.deepEqual(await inspect(page, 'drawing-and-map'), []);
    say('inspected');
    const [, all, drawing] = drover(given, 'definitions', 'get', 'dashboard', 'site')[0].document.widgets;
    drawing.points.push({ device: 'scrapped', reading: 'speed', x: 75, y: 20 });
    drover(given, 'definitions', 'put', 'dashboard', 'hall', { widgets: [drawing, all, { show: 'figure', device: 'truck', reading: 'load', label: 'Cargo' }] });
    await page.at('/dashboards/hall?span=1h&wall');
    await page.getByRole('img', { name: 'The drawing hall-1' }).waitFor();
    await page.getByRole('application', { name: /^All: 602 devices/ }).waitFor();
    await page.getByRole('link', { name: /^Speed\s+unknown device/ }).waitFor();
    await page.locator('main li').filter({ hasText: /Cargo.*22\.5/s }).waitFor();
    assert.deepEqual(await inspectAt(page, 'drawing-and-map-wall', WALL), []);

    // The image had its only URL while it loaded.
    const source = await strict.locator('.paper img').getAttribute('src'), direct = await strict.context().newPage();
    assert.match(source, /^blob:/);
    await assert.rejects(direct.goto(source), /ERR_FILE_NOT_FOUND/);
    const file = path.join(given.shots, 'hostile.svg');
    fs.writeFileSync(file, svg);
    assert.match(drover(given, 'drawings', 'put', 'hall-1', file)[0].document.base64, /^H4sI/, 'the command line compresses it, too');
    await page.reload();
    await page.getByRole('img', { name: 'The drawing hall-1' }).waitFor();
    await page.settled();
    for (const each of [page, strict]) {
      assert.equal(await each.evaluate(() => window.hacked), undefined);
      assert.deepEqual(each.errors.filter((error) => !error.startsWith(TILES)), []);
    }
    assert.ok(tiles.length && tiles.every((url) => url.startsWith(TILES)), String(tiles));
    assert.equal(connections, 0, 'the drawing has loaded nothing');
    // As a page of its own, the same file does connect. So the count above can fail.
    const reached = once(elsewhere, 'connection');
    await direct.goto(`file://${file}`, { waitUntil: 'commit' });
    await reached;
    await showsInTheDark(page, given);
    await findAsset(page, given);
    say('contained');
  },
};
