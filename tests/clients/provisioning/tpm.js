// A device with a TPM: Azure's SDK for Node, and swtpm in place of /dev/tpm0.
'use strict';

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const fs = require('node:fs');
const { promisify } = require('node:util');
const { Client, Message } = require('azure-iot-device');
const { Mqtt } = require('azure-iot-device-mqtt');
const { ProvisioningDeviceClient } = require('azure-iot-provisioning-device');
const { Http } = require('azure-iot-provisioning-device-http');
const { TpmAuthenticationProvider, TpmSecurityClient } = require('azure-iot-security-tpm');
const { Tpm } = require('tss.js');
const { HOST, KEY, SCOPE, register, run } = require('./scenario');

/** A new TPM of a device that calls itself `pump`. It ends with this process. */
async function chip() {
  const words = `chardev --tpm2 --fd 3 --tpmstate dir=${fs.mkdtempSync('tpm')} --flags not-need-init,startup-clear`;
  const swtpm = spawn('swtpm', words.split(' '), { stdio: ['ignore', 'ignore', 'inherit', 'pipe'] });
  process.on('exit', () => swtpm.kill());
  const tpm = new Tpm(false);
  tpm.device = {
    connect: (then) => void setImmediate(then),
    dispatchCommand: (command, then) => swtpm.stdio[3].once('data', (answer) => then(null, answer)).write(command),
  };
  const security = new TpmSecurityClient('pump', tpm);
  const key = async (get) => (await promisify(get).call(security)).toString('base64');
  return { tpm, security, endorsement: await key(security.getEndorsementKey), storageRoot: await key(security.getStorageRootKey) };
}

const attest = ({ security }, scope = SCOPE) => ProvisioningDeviceClient.create(HOST, scope, new Http(), security).register();

run(async (hub) => {
  const [own, other] = await Promise.all([chip(), chip()]);
  const enroll = (more) => hub.drover(`enrollments put pump --endorsement-key ${own.endorsement} --id-scope ${SCOPE} ${more}`);
  enroll('--again never');
  // Each registration replaces the key in the TPM, so the hub must store the new one under every policy.
  for (const substatus of ['initialAssignment', 'reprovisionedToInitialAssignment']) {
    const { registrationState: state } = await attest(own);
    assert.equal(state.substatus, substatus);
    const device = Client.fromAuthenticationProvider(TpmAuthenticationProvider.fromTpmSecurityClient(state.deviceId, state.assignedHub, own.security), Mqtt);
    await device.open();
    await device.sendEvent(new Message('signed by a TPM'));
    await device.close();
  }

  await assert.rejects(attest(own, '0ne1'), { name: 'UnauthorizedError' }, 'another scope');
  await assert.rejects(register('pump', KEY), { name: 'UnauthorizedError' }, 'a token that no TPM has signed');
  await assert.rejects(attest(other), { name: 'FormatError' }, 'another TPM gets no challenge');
  other.security.getEndorsementKey = (then) => then(null, Buffer.from(own.endorsement, 'base64'));
  // It gets the challenge of the enrolled one, and cannot open it. The SDK crashes on that answer, so it is taken before.
  const refusal = await new Promise((then) => {
    other.tpm.ActivateCredential = (...given) => Tpm.prototype.ActivateCredential.call(other.tpm, ...given.slice(0, -1), then);
    attest(other);
  });
  assert.equal(refusal?.tpmCommand, 'ActivateCredential');

  enroll(`--storage-root-key ${other.storageRoot}`);
  await assert.rejects(attest(own), { name: 'FormatError' }, 'another owner');
  enroll(`--storage-root-key ${own.storageRoot}`);
  await attest(own);
  assert.throws(() => hub.drover(`enrollments put fan --endorsement-key ${KEY}`), /TPM2B_PUBLIC/);
});
