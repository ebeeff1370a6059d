// What the AMQP scripts for Node share: the hub's other APIs, tokens and waiting. `script` in tests/tests/e2e/amqp.rs sets the environment.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { createHmac } = require('node:crypto');
const { setTimeout: pause } = require('node:timers/promises');
const { promisify } = require('node:util');
const { Client, ConnectionString, Registry } = require('azure-iothub');
const { useHub } = require('../script');

const HOST = 'localhost';
const KEY = Buffer.alloc(32, 'k').toString('base64');
const PARTITIONS = ['0', '1', '2', '3'];
const PATIENCE_MS = 60_000;
/** The hub accepts a token for this long after its expiry, because clocks differ. */
const GRACE_S = 300;

const hub = useHub();
const owner = ConnectionString.parse(hub);
const registry = Registry.fromConnectionString(hub);
const service = Client.fromConnectionString(hub);

/** Runs the command line at the first node. The words of `line` are separated by blanks. */
async function drover(line, ...more) {
  const [program, ...connection] = JSON.parse(process.env.DROVER);
  return (await promisify(execFile)(program, [...line.split(' '), ...more, ...connection])).stdout.trim();
}

/** The objects that a command prints. */
async function list(line) {
  return (await drover(`${line} --json`)).split('\n').filter(Boolean).map((text) => JSON.parse(text));
}

/** A metric of the first node. */
async function metric(name) {
  const page = await (await fetch(process.env.METRICS)).text();
  return Number(page.split('\n').find((line) => line.startsWith(`${name} `))?.slice(name.length) ?? 0);
}

/** A token for `path` below the hub, which the hub accepts for `seconds`. */
function token(path, { key = KEY, policy, seconds = 3600 } = {}) {
  const [resource, expiry] = [encodeURIComponent(HOST + path), Math.ceil(Date.now() / 1000) - GRACE_S + seconds];
  const signature = createHmac('sha256', Buffer.from(key, 'base64')).update(`${resource}\n${expiry}`).digest('base64');
  return `SharedAccessSignature sr=${resource}&sig=${encodeURIComponent(signature)}&se=${expiry}${policy ? `&skn=${policy}` : ''}`;
}

const ownerToken = () => token('', { key: owner.SharedAccessKey, policy: owner.SharedAccessKeyName });
const withKey = { authentication: { type: 'sas', symmetricKey: { primaryKey: KEY, secondaryKey: KEY } } };

/** Creates devices with the key `KEY`. */
function createDevices(...ids) {
  return registry.addDevices(ids.map((deviceId) => ({ deviceId, ...withKey })));
}

/** Waits until `look` returns something true, and returns that. */
async function until(what, look) {
  const deadline = Date.now() + PATIENCE_MS;
  const timeout = new Error(`waited in vain for ${what}`);
  for (;;) {
    const seen = await look();
    if (seen) return seen;
    if (Date.now() > deadline) throw timeout;
    await pause(20);
  }
}

/** Collects the events of an emitter. `next` waits for the oldest one that it has not returned yet. */
function inbox(emitter, event) {
  const events = [];
  emitter?.on(event, (value) => events.push(value));
  return Object.assign(events, { next: () => until(`a ${event}`, () => events.shift()) });
}

/** Runs the steps in order, and ends the process. */
async function run(...steps) {
  // Node also ends when it waits for something that can never happen.
  process.exitCode = 1;
  for (const step of steps) {
    console.log('step', step.name);
    await step();
  }
  console.log('done');
  process.exit(0);
}

module.exports = {
  HOST, KEY, PARTITIONS, hub, registry, service, withKey, same: assert.deepEqual,
  createDevices, drover, inbox, list, metric, ownerToken, run, token, until,
};
