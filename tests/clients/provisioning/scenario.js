// What the scenarios of provisioning share: the hubs with their command lines, and devices that use Azure's SDK for Node, unmodified.
// The argument is made by `scenario` in tests/tests/e2e/provisioning.rs. Devices register at the first hub.
'use strict';

const { execFileSync } = require('node:child_process');
const { createHmac } = require('node:crypto');
const fs = require('node:fs');
const { promisify } = require('node:util');
const { Client, Message } = require('azure-iot-device');
const { Mqtt } = require('azure-iot-device-mqtt');
const { ProvisioningDeviceClient } = require('azure-iot-provisioning-device');
const { Http } = require('azure-iot-provisioning-device-http');
const { SymmetricKeySecurityClient } = require('azure-iot-security-symmetric-key');
const { X509Security } = require('azure-iot-security-x509');
const { say, useHub, usePort } = require('../script');

const HOST = 'localhost';
const SCOPE = '0ne0000D207';
const [KEY, OTHER_KEY] = ['k', 'o'].map((letter) => Buffer.alloc(32, letter).toString('base64'));
const given = JSON.parse(process.argv[2]);
process.chdir(given.folder);
useHub();

const output = (program, ...words) => execFileSync(program, words, { encoding: 'utf8', stdio: 'pipe' });
const openssl = (line) => output('openssl', ...line.split(' '));
const read = (file) => fs.readFileSync(file, 'ascii');
const derived = (key, id) => createHmac('sha256', Buffer.from(key, 'base64')).update(id).digest('base64');

class Hub {
  constructor(described) {
    Object.assign(this, described);
  }

  /** Runs the command line. Words are separated by blanks. */
  drover(line) {
    return output(given.program, ...line.split(' '), ...this.cli);
  }

  /** The objects that a command prints. */
  list(line) {
    return this.drover(`${line} --json`).split('\n').filter(Boolean).map((text) => JSON.parse(text));
  }

  devices() {
    return this.list('devices list').map(({ deviceId }) => deviceId).sort();
  }

  /** Tags, desired and reported properties, without what the hub adds. */
  twin(id) {
    const { tags, properties } = JSON.parse(this.drover(`twins get ${id} --json`), (key, value) => (key.startsWith('$') ? undefined : value));
    return [tags, properties.desired, properties.reported];
  }

  link(name, { owner, https, ca }, weight = 1) {
    const [policy, key] = owner.trim().split(' ');
    this.drover(`linked-hubs put ${name} --weight ${weight} --to-ca ${ca} --to HostName=${HOST}:${https};SharedAccessKeyName=${policy};SharedAccessKey=${key}`);
  }

  /** Connects as a device and sends a message. A credential is a key, or `{ cert, key }`. */
  async connect(id, credential, reported) {
    const device = Client.fromConnectionString(`HostName=${HOST};DeviceId=${id};${credential.cert ? 'x509=true' : `SharedAccessKey=${credential}`}`, Mqtt);
    usePort(this.mqtts);
    try {
      await device.setOptions({ ca: read(this.ca), ...(credential.cert && credential) });
      await device.open();
      await device.sendEvent(new Message('registered by itself'));
      if (reported) await promisify((await device.getTwin()).properties.reported.update)(reported);
    } finally {
      await device.close();
      useHub();
    }
  }
}

function register(id, credential, { Transport = Http, payload } = {}) {
  const security = credential.cert ? new X509Security(id, credential) : new SymmetricKeySecurityClient(id, credential);
  const client = ProvisioningDeviceClient.create(HOST, SCOPE, new Transport(), security);
  if (payload) client.setProvisioningPayload(payload);
  return client.register();
}

/** Makes NAME.pem and NAME.key. `signer` is the name of an earlier one. */
function certificate(name, { signer, isAuthority = false } = {}) {
  const key = `-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${name}.key`;
  const extensions = `-addext basicConstraints=CA:${isAuthority} -addext subjectAltName=DNS:${name}`;
  openssl(`req -x509 ${key} -out ${name}.pem -subj /CN=${name} ${extensions}${signer ? ` -CA ${signer}.pem -CAkey ${signer}.key` : ''}`);
  return { cert: read(`${name}.pem`), key: read(`${name}.key`) };
}

function run(scenario) {
  scenario(...given.hubs.map((described) => new Hub(described))).then(
    () => {
      say('done');
      process.exit(0);
    },
    (error) => {
      console.error(error.stack, error.responseBody ?? error.result ?? error.actual?.result ?? '');
      process.exit(1);
    },
  );
}

module.exports = { HOST, KEY, OTHER_KEY, SCOPE, certificate, derived, openssl, read, register, run };
