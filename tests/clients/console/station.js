// Follows docs/guides/pumping-station.md on an empty hub, with MQTT clients as the devices. `given.mqtt` is the URL of the hub's MQTT port.
// If DROVER_GUIDE_PICTURES names a folder, the guide's pictures are written there.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const path = require('node:path');
const { setTimeout: pause } = require('node:timers/promises');
const { promisify } = require('node:util');
const mqtt = require('mqtt');
const { DEADLINE, guidePicture: picture, PATIENCE, say, signedIn, within: inTime } = require('./person');

const SECOND = 1_000, HOUR = 3_600 * SECOND;
const STALE_S = 5;
const FIRST_VALUES = {
  tank: { level: 80 },
  pump: { flow: 300 },
  'pt-1': { ma: 12 },
  'pt-2': { ma: 16 },
  inflow: { rate: 300 },
  outflow: { rate: 280 },
  'meter-1': { power: 10, kwh: 1_480 },
  'meter-2': { power: 5, kwh: 1_240 },
  tanker: { lat: 47.37, lon: 8.54, speed: 0, volume: 18 },
};

/** A `generic` device. Once started, it measures each second. */
class Device {
  /** The payloads that it has got, by the name of the setting or command. */
  heard = {};
  /** Its samples while it cannot send. */
  backlog;
  /** The time of its newest sample. No two samples have the same. */
  ts = 0;
  /** How often it has subscribed: once on each connection. */
  subscribed = 0;

  constructor(url, id, password) {
    this.id = id;
    this.values = { ...FIRST_VALUES[id] };
    this.client = mqtt.connect(url, { clientId: id, username: id, password });
    this.client.on('error', (error) => console.error(`${id}: ${error}`));
    this.client.on('packetreceive', ({ cmd }) => cmd === 'suback' && this.subscribed++);
    this.client.on('message', (topic, payload) => (this.heard[topic.split('/').at(-1)] ??= []).push(String(payload)));
  }

  async subscribe() {
    await once(this.client, 'connect', { signal: AbortSignal.timeout(PATIENCE) });
    await inTime(`the SUBACK of ${this.id}`, promisify(this.client.subscribe).call(this.client, `${this.id}/set/#`, { qos: 1 }));
  }

  publish(topic, body) {
    return inTime(`the PUBACK of ${this.id}/${topic}`, promisify(this.client.publish).call(this.client, `${this.id}/${topic}`, JSON.stringify(body), { qos: 1 }));
  }

  async measure(changes) {
    this.ts = Math.max(Date.now(), this.ts + 1);
    const sample = { ts: this.ts, ...Object.assign(this.values, changes) };
    if (this.backlog) this.backlog.push(sample);
    else await this.publish('telemetry', sample);
  }

  async start() {
    await this.measure();
    this.timer = setInterval(() => this.measure().catch((error) => console.error(`${this.id}: ${error}`)), SECOND);
  }

  stop() {
    clearInterval(this.timer);
    this.client.end(true);
  }
}

/** Repeats `check` until it does not throw. */
async function eventually(check) {
  for (const deadline = Date.now() + PATIENCE; ; await pause(250)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

const field = (within, label) => within.getByLabel(label, { exact: true });
const named = (within, role, name) => within.getByRole(role, { name, exact: true });
const iso = (ms) => new Date(ms).toISOString();

async function fill(within, fields) {
  for (const [label, value] of Object.entries(fields)) await field(within, label).fill(value);
}

async function pick(within, label, id) {
  await field(within, label).fill(id);
  await field(within, label).press('Enter');
}

/** Runs the command line, and returns its lines of JSON. The devices must go on measuring meanwhile, or they would count as missing. */
async function drover({ program, hub }, ...words) {
  const { stdout } = await promisify(execFile)(program, [...words, '--json', ...hub], { timeout: DEADLINE });
  return stdout.split('\n').filter(Boolean).map((line) => JSON.parse(line));
}

/** The different values that a reading has had. `range` has the options of the command line. */
async function valuesOf(given, id, reading, ...range) {
  const buckets = await drover(given, 'readings', id, reading, '--every', '1s', ...range);
  return [...new Set(buckets.filter(({ count }) => Number(count)).map(({ mean }) => mean))];
}

/** Opens the form of a new type, which the device's messages fill. */
async function describe(page, id, type) {
  await page.at(`/devices/${id}?span=10m`);
  await page.link('Describe this kind of device').click();
  await page.getByText(new RegExp(`Added \\d+ readings? and .* of ${id}`)).waitFor();
  await field(page, 'Name of the type').fill(type);
}

/** Adds a reading, a setting or a command to the form of a type, and returns its group of fields. */
async function addRow(page, button, noun, name) {
  await page.button(button).click();
  await field(named(page, 'group', `${noun} without a name`), 'Name').fill(name);
  return named(page, 'group', `${noun} ${name}`);
}

async function saveAndAssign(page, search, ids) {
  await page.button('Save').click();
  const panel = named(page, 'region', 'Assign to devices');
  await field(panel, 'Find devices to give this type').fill(search);
  for (const id of ids) await named(panel, 'checkbox', id).check();
  await panel.getByRole('button', { name: `Assign to ${ids.length} device` }).click();
  await panel.getByText('got the type').waitFor();
}

const tree = (page) => named(page, 'navigation', 'Tree of assets');
/** The line of one asset in the tree, without those below it. */
const lineOf = (page, label) => tree(page).locator('.line').filter({ has: page.link(label) });

async function choose(page, label) {
  await named(tree(page), 'link', label).click();
  await named(page, 'article', label).waitFor();
}

/** Creates an asset below the chosen one, with its inputs and one computed reading. */
async function addAsset(page, label, inputs, [name, formula, unit]) {
  await page.button('New asset').click();
  await field(named(page, 'form', 'New asset'), 'Label').fill(label);
  await page.button('Create asset').click();
  const asset = named(page, 'article', label);
  for (const [input, ids] of Object.entries(inputs)) {
    await named(asset, 'button', 'Add an input').click();
    await field(asset, 'Input name').fill(input);
    for (const id of ids) await pick(asset, 'Add a device', id);
    await page.button('Save input').click();
    await named(asset, 'group', `Input ${input}`).waitFor();
  }
  await named(asset, 'button', 'Add a computed reading').click();
  const times = { 'Compute every': '2s', 'A member is missing after': `${STALE_S}s` };
  await fill(named(asset, 'form', 'Computed reading'), { 'Reading name': name, Formula: formula, Unit: unit, ...times });
  await page.button('Save reading').click();
  await asset.getByText(`The reading ${name} is saved.`).waitFor();
}

async function newRule(page, name, watched, text) {
  await page.at('/rules?new=1&span=10m');
  await fill(page, { Name: name, 'alarm:': text });
  await pick(page, 'Watch a device', watched);
}

async function enable(page, name) {
  await page.button('Enable').click();
  await page.waitForURL(new RegExp(`/rules/${name}`));
  await page.button('Disable').waitFor();
}

async function addWidget(page, show, devices, more = () => undefined) {
  await page.button('Edit').click();
  const form = named(page, 'form', 'New widget');
  await form.getByLabel('Shown as').selectOption(show);
  await field(form, 'Devices').fill(devices);
  await field(form, 'Devices').press('Tab');
  await more(form);
  await page.button('Add widget').click();
  await page.button('Save').click();
  await page.button('Edit').waitFor();
}

/** In their order. Each gets the page, `given`, the devices by their ids, and `kept`, for what a later step needs. */
const STEPS = {
  async 'connect the devices'({ page, given, devices }) {
    await page.at('/devices?new=1&type=generic');
    for (const id of Object.keys(FIRST_VALUES)) {
      await page.getByRole('radio', { name: 'Any MQTT device', checked: true }).waitFor();
      await page.getByLabel('Device id').fill(id);
      await page.button('Add device').click();
      const password = await page.getByRole('row', { name: /^Password/ }).getByRole('cell').first().innerText();
      const device = (devices[id] = new Device(given.mqtt, id, password));
      await device.subscribe();
      const { power, kwh } = device.values, now = Date.now() - SECOND;
      const earlier = (_, hour) => ({ ts: now - (48 - hour) * HOUR, kwh: kwh - (48 - hour) * power });
      if (kwh) await device.publish('telemetry', Array.from({ length: 49 }, earlier));
      await device.start();
      await page.button('Add another').click();
    }
    // The back-test will find this. The level falls two steps later.
    await devices.tank.measure({ level: 95 });
  },

  async 'compute bar from mA'({ page }) {
    await describe(page, 'pt-1', 'transmitter');
    const pressure = await addRow(page, 'Add a formula', 'Reading', 'pressure');
    await fill(pressure, { Unit: 'bar', Decimals: '1', Formula: '(ma - 4) / 16 * 10' });
    await pressure.getByText('Gives 5 bar').waitFor();
    await field(page, 'Main reading').selectOption('pressure');
    await picture(page, 'type');
    await saveAndAssign(page, 'pt-', ['pt-1', 'pt-2']);
    await page.at('/devices/pt-1');
    await page.answer('^Pressure is 5\\.0 bar at pt-1');
  },

  async 'describe the other devices'({ page, devices: { tank } }) {
    await describe(page, 'meter-1', 'meter');
    const energy = named(page, 'group', 'Reading kwh');
    await fill(energy, { Label: 'Energy', Unit: 'kWh' });
    await field(energy, 'Counter').check();
    await saveAndAssign(page, 'meter', ['meter-1', 'meter-2']);

    await describe(page, 'tanker', 'tanker');
    await field(page, 'Main reading').selectOption('volume');
    await saveAndAssign(page, 'tanker', ['tanker']);
    await page.at('/devices/tanker');
    await page.answer('^Volume is 18');

    await describe(page, 'pump', 'pump');
    await fill(await addRow(page, 'Add a setting', 'Setting', 'setpoint'), { Unit: 'm³/h', Minimum: '10', Maximum: '600' });
    await field(await addRow(page, 'Add a setting', 'Setting', 'running'), 'Kind').selectOption({ label: 'Switch' });
    await field(await addRow(page, 'Add a command', 'Command', 'flush'), 'Takes a value').check();
    await saveAndAssign(page, 'pump', ['pump']);
    await tank.measure({ level: 60 });
  },

  async 'set the pump within its limits'({ page, devices: { pump } }) {
    await page.at('/devices/pump?span=10m');
    await eventually(() => assert.ok(pump.subscribed > 1, 'the pump connects again with its new type'));
    const form = named(page, 'form', 'Setting Setpoint');
    const set = (value) => field(form, 'Setpoint').fill(value).then(() => page.button('Set Setpoint').click());
    await set('-5000');
    await form.getByRole('alert').filter({ hasText: '-5000 is below the minimum 10' }).waitFor();
    await picture(page, 'limits');
    await set('250');
    await form.getByText('Pending', { exact: true }).waitFor();
    await eventually(() => assert.deepEqual(pump.heard.setpoint, ['250']));
    await pump.publish('state/setpoint', 250);
    await form.getByText('Confirmed', { exact: true }).waitFor();

    await field(named(page, 'group', 'Command Flush'), 'Value').fill('30');
    await page.button('Send Flush').click();
    await eventually(() => assert.deepEqual(pump.heard.flush, ['30']));
  },

  async 'build the tree'({ page }) {
    await page.at('/assets?span=10m');
    await addAsset(page, 'Station', { meters: ['meter-1', 'meter-2'] }, ['power', 'SUM(meters.power)', 'kW']);
    await addAsset(page, 'Line 1', { inflow: ['inflow'], outflow: ['outflow'] }, ['balance', 'inflow.rate - outflow.rate', 'm³/h']);
    await addAsset(page, 'Storage', { tank: ['tank'] }, ['level', 'tank.level', '%']);
    await choose(page, 'Line 1');
    await addAsset(page, 'Pump set', { transmitter: ['pt-1'] }, ['pressure', 'transmitter.pressure', 'bar']);
    const values = { Station: 'Power 15 kW', 'Line 1': 'Balance 20 m³/h', Storage: 'Level 60 %', 'Pump set': 'Pressure 5 bar' };
    for (const [label, value] of Object.entries(values)) await lineOf(page, label).getByText(value).waitFor();
    assert.deepEqual(await tree(page).locator('li li li a').allInnerTexts(), ['Pump set', 'Storage'], 'the machines are on the third level');
  },

  async 'replace a sensor'({ page, given, devices, kept }) {
    // The meter of the next step falls silent meanwhile.
    kept.silentAt = Date.now();
    Object.assign(devices.outflow, { backlog: [], values: { rate: 200 } });

    await page.button('Replace pt-1').click();
    await page.button('Set a new password').waitFor();
    await page.getByLabel('Use another device').check();
    await field(page, 'New device').fill('pt-2');
    await page.button('Show plan').click();
    await named(page, 'list', 'Plan').getByText('Use pt-2 in the asset pump-set').waitFor();
    await page.button('Replace device').click();
    await named(page, 'region', 'Values').locator('dd').getByText('7.5 bar').waitFor();
    assert.deepEqual(await valuesOf(given, 'pump-set', 'pressure', '--since', '10m'), [5, 7.5]);
  },

  async 'see a gap'({ page, given, devices: { outflow }, kept }) {
    await choose(page, 'Line 1');
    await page.getByText('1 member is missing: outflow').waitFor();
    await named(page, 'region', 'Values').locator('dd').getByText('No value').waitFor();
    const from = (Math.ceil(kept.silentAt / SECOND) + STALE_S + 1) * SECOND, until = from + 2 * SECOND;
    await eventually(async () => assert.ok(Date.parse((await drover(given, 'assets', 'get', 'line-1'))[0].computedUntil) >= until));
    kept.gap = ['line-1', 'balance', '--since', iso(from), '--until', iso(until)];
    assert.deepEqual(await valuesOf(given, ...kept.gap), [], 'a gap has no value, not even zero');
    const { backlog } = outflow;
    outflow.backlog = undefined;
    await outflow.publish('telemetry', backlog);
  },

  async 'test the rule on the past'({ page, devices: { pump } }) {
    await newRule(page, 'tank-full', 'tank', 'The tank is full');
    await named(page, 'textbox', 'Alarm condition').fill('level > 90');
    await named(page, 'textbox', 'Clear condition').fill('level < 70');
    await pick(page, 'Control a device', 'pump');
    for (const [when, value] of [['holds', false], ['ends', true]]) {
      const action = named(page, 'group', `When the condition ${when}`);
      await named(action, 'button', 'Set running').click();
      await named(action, 'switch', 'running').setChecked(value);
    }
    await page.answer('this would have raised 1 alarm');
    await page.getByText('It would have acted 1 time, and 1 time at the end, on pump').waitFor();
    await picture(page, 'rule');
    assert.equal(pump.heard.running, undefined, 'a test sends nothing');
    await enable(page, 'tank-full');
  },

  async 'let the tank stop and start the pump'({ page, devices: { tank, pump } }) {
    await tank.measure({ level: 95 });
    await eventually(() => assert.deepEqual(pump.heard.running, ['off']));
    await page.at('/assets/line-1?span=10m');
    for (const label of ['Storage', 'Line 1', 'Station']) await named(lineOf(page, label), 'img', '1 open alarm').waitFor();
    assert.equal(await lineOf(page, 'Pump set').getByRole('img', { name: 'open alarm' }).count(), 0);
    await named(page, 'region', 'Open alarms').getByRole('link', { name: 'The tank is full' }).waitFor();
    await picture(page, 'tree', lineOf(page, 'Storage').getByText('Level 95 %'));
    for (const level of [96, 80, 92, 65]) await tank.measure({ level });
    await eventually(() => assert.deepEqual(pump.heard.running, ['off', 'on']));
    await page.at('/devices/pump/log?span=10m');
    await page.getByText('Rule tank-full: the condition began on tank with level 95').waitFor();
    await page.getByText('Rule tank-full: the condition ended on tank with level 65').waitFor();
    assert.equal(await page.getByText('Rule tank-full: the condition').count(), 2);
  },

  async 'see the consumption'({ page }) {
    await page.at('/assets');
    await page.button('Consumption').click();
    await page.locator('.key li').filter({ hasText: /Station\s+720/ }).waitFor();

    for (const [id, site] of [['meter-1', 'North'], ['meter-2', 'South']]) {
      await page.at(`/devices/${id}?span=10m`);
      await page.button('Edit tags').click();
      await page.button('Add a tag').click();
      await fill(page, { 'Name of tag 2': 'site', 'Value of tag site': site });
      await page.button('Save tags').click();
      await page.getByText(`site: ${site}`).waitFor();
    }
    await page.at('/dashboards');
    await field(page, 'New dashboard name').fill('Station');
    await page.button('Create dashboard').click();
    await addWidget(page, 'consumption', 'meter', async (form) => {
      await field(form, 'Counter').fill('kwh');
      await form.getByLabel('One bar for each').selectOption('day');
      await form.getByLabel('Split by').selectOption({ label: 'a tag' });
    });
    const bars = named(page, 'img', 'Energy by day: 720 kWh in all');
    await bars.waitFor();
    for (const total of [/North\s+480/, /South\s+240/]) await page.locator('.key li').filter({ hasText: total }).waitFor();
    assert.ok((await bars.locator('.stack:has(div)').count()) >= 2, '48 hours have at least two bars');
  },

  async 'draw a geofence'({ page }) {
    await addWidget(page, 'map', 'tanker');
    const map = page.getByRole('application', { name: /^Map: 1 device/ });
    await map.waitFor();
    await page.button('Geofences').click();
    await page.button('Draw a polygon').click();
    const { width, height } = await map.boundingBox();
    for (const [x, y] of [[-90, -60], [90, -60], [90, 60], [-90, 60]]) await map.click({ position: { x: width / 2 + x, y: height / 2 + y } });
    await field(named(page, 'group', 'Geofences'), 'Name').fill('depot');
    await page.button('Save geofence').click();
    await page.getByText('depot was saved.').waitFor();
    await picture(page, 'dashboard');
  },

  async 'leave the geofence'({ page, given, devices: { tanker } }) {
    await newRule(page, 'tanker-away', 'tanker', 'The tanker has left the depot');
    await field(page, 'Add a condition on a geofence').selectOption({ label: 'leaves depot' });
    await page.answer('this would have raised no alarm');
    await enable(page, 'tanker-away');
    assert.deepEqual((await drover(given, 'alarms', 'list')).filter(({ deviceId }) => deviceId === 'tanker'), []);
    await tanker.measure({ lat: 48.37 });
    await page.at('/devices/tanker');
    await page.answer('The tanker has left the depot');
  },

  async 'duplicate an asset, and add more from a file'({ page }) {
    await page.at('/assets/pump-set?span=10m');
    await page.button('Duplicate').click();
    const form = named(page, 'form', 'Duplicate Pump set');
    await field(form, 'Label').fill('Pump set 2');
    await pick(form, 'Members of transmitter', 'pt-2');
    await page.button('Create asset').click();
    await named(page, 'article', 'Pump set 2').waitFor();

    await page.button('Add many').click();
    const text = 'id,label,type,parent,inputs.transmitter\nset-3,Pump set 3,asset-pump-set,line-1,pt-2\nset-4,,asset-pump-set,line-1,pt-44\n';
    await field(page, 'CSV file of assets').setInputFiles({ name: 'sets.csv', mimeType: 'text/csv', buffer: Buffer.from(text) });
    await page.button('Save 2 assets').click();
    await page.getByText('inputs.transmitter: there is no device pt-44').waitFor();
    await lineOf(page, 'Pump set 2').getByText('Pressure 7.5 bar').waitFor();
    await lineOf(page, 'Pump set 3').waitFor();
    await eventually(async () =>
      assert.deepEqual(await tree(page).locator('li li li a').allInnerTexts(), ['Pump set', 'Pump set 2', 'Pump set 3', 'Storage']));
  },

  async 'find the gap filled, and no action repeated'({ page, given, devices: { pump }, kept }) {
    await eventually(async () => assert.deepEqual(await valuesOf(given, ...kept.gap), [100]));
    assert.deepEqual(pump.heard, { setpoint: ['250'], flush: ['30'], running: ['off', 'on'] });
    assert.deepEqual(page.errors, []);
  },
};

module.exports = {
  async station(browser, given) {
    const page = await signedIn(browser, given, { viewport: { width: 1280, height: 960 }, colorScheme: 'light' });
    const shared = { page, given, devices: {}, kept: {} };
    try {
      for (const [name, step] of Object.entries(STEPS)) {
        const begun = Date.now();
        await step(shared).catch(async (cause) => {
          const file = path.join(given.shots, 'station-failed.png');
          await page.screenshot({ path: file });
          throw new Error(`The step "${name}" failed at ${page.url()}. See ${file}. The page says:\n${await page.locator('body').innerText()}`, { cause });
        });
        say(`step ${name}: ${Date.now() - begun} ms`);
      }
      say('step all');
    } finally {
      for (const device of Object.values(shared.devices)) device.stop();
    }
  },
};
