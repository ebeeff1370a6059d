// A webhook that allocates devices. It answers what the device's payload tells it to.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const https = require('node:https');
const { json } = require('node:stream/consumers');
const { promisify } = require('node:util');
const { ProvisioningDeviceClient } = require('azure-iot-provisioning-device');
const { Http } = require('azure-iot-provisioning-device-http');
const { Mqtt, MqttWs } = require('azure-iot-provisioning-device-mqtt');
const { SymmetricKeySecurityClient } = require('azure-iot-security-symmetric-key');
const { HOST, KEY, SCOPE, certificate, derived, register, run } = require('./scenario');

const EAST = 'east.example';

/** What a device with the SDK for Python says. */
async function python({ ca, mqtts }, payload) {
  const given = { ca, port: mqtts, websocket: false, host: HOST, idScope: SCOPE, registrationId: 'snake', key: derived(KEY, 'snake'), payload };
  return (await promisify(execFile)(`${__dirname}/../../../.env/bin/python`, [`${__dirname}/../register.py`, JSON.stringify(given)])).stdout;
}

/** The exception and the code that the SDK's transport gets when it asks about an operation that never was. */
async function unknownOperation(id, key) {
  const transport = new Http();
  if (key) transport.setSharedAccessSignature(await new SymmetricKeySecurityClient(id, key).createSharedAccessSignature(SCOPE));
  const request = { provisioningHost: HOST, idScope: SCOPE, registrationId: id };
  const error = await new Promise((resolve) => transport.queryOperationStatus(request, 'none', resolve));
  return [error.name, JSON.parse(error.responseBody).errorCode];
}

run(async (home, east) => {
  let asked;
  certificate('hooks', { isAuthority: true });
  const server = https.createServer(certificate(HOST, { signer: 'hooks' }), async (request, response) => {
    // It also plays a linked hub that throttles.
    if (request.url.startsWith('/devices')) return response.writeHead(429).end();
    asked = await json(request);
    const { status = 200, hangUp, hold, ...answer } = asked.deviceRuntimeContext.payload;
    if (hold) return server.emit('held', response);
    return hangUp ? request.socket.destroy() : response.writeHead(status).end(JSON.stringify(answer));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address();
  home.link(EAST, east);
  const enrollment = `enrollments put line --group --primary-key ${KEY} --tags {"line":1} --webhook https://${HOST}:${port}/?code=secret --webhook-ca hooks.pem`;
  home.drover(enrollment);
  const ask = (id, payload, Transport = Http) => register(id, derived(KEY, id), { payload, Transport });

  const initialTwin = { tags: { model: 7 }, properties: { desired: { interval: 5 } } };
  const state = await ask('pump', { iotHubHostName: EAST, initialTwin, payload: { hello: [1] } }, MqttWs);
  assert.deepEqual([state.assignedHub, state.payload], [EAST, { hello: [1] }]);
  assert.deepEqual(east.twin('pump'), [{ model: 7 }, { interval: 5 }, {}]);
  assert.deepEqual([asked.linkedHubs, asked.enrollmentGroup.enrollmentGroupId, asked.deviceRuntimeContext.registrationId], [[HOST, EAST], 'line', 'pump']);
  assert.ok(!JSON.stringify(asked).includes(KEY), 'the webhook gets no keys');
  assert.equal((await ask('pump', { iotHubHostName: HOST })).substatus, 'deviceDataMigrated');
  assert.equal(asked.deviceRuntimeContext.currentIotHubHostName, EAST);
  assert.deepEqual(await unknownOperation('pump', derived(KEY, 'pump')), ['Error', 404002]);
  assert.deepEqual(await unknownOperation('stranger'), ['UnauthorizedError', 401000]);
  assert.deepEqual(await unknownOperation('pump', derived(KEY, 'fan')), ['UnauthorizedError', 401001]);

  // A device cancels while the webhook has not answered.
  const impatient = ProvisioningDeviceClient.create(HOST, SCOPE, new Mqtt(), new SymmetricKeySecurityClient('valve', derived(KEY, 'valve')));
  impatient.setProvisioningPayload({ hold: true });
  const cancelled = assert.rejects(impatient.register(), { name: 'OperationCancelledError' });
  const [held] = await once(server, 'held');
  await impatient.cancel();
  await cancelled;
  held.destroy();

  home.link('busy.example', { ...east, https: port, ca: 'hooks.pem' });
  await assert.rejects(ask('fan', { iotHubHostName: 'busy.example' }), { name: 'ThrottlingError' });
  await assert.rejects(ask('fan', { iotHubHostName: HOST, initialTwin: { tags: { 'a.b': 1 } } }), { name: 'ArgumentError' });

  home.drover(`${enrollment} --assign-to ${HOST}`);
  for (const [payload, reason] of [
    [{ iotHubHostName: 'nowhere.example' }, /must choose one of localhost$/],
    [{ iotHubHostName: EAST }, /must choose one of localhost$/],
    [{ hub: HOST }, /must answer JSON with iotHubHostName/],
    [{ status: 500 }, /answered 500/],
    [{ hangUp: true }, /^the webhook: (?!.*secret)/],
  ]) {
    for (const Transport of [Http, Mqtt]) {
      const { name, result } = await ask('fan', payload, Transport).catch((error) => error);
      assert.deepEqual([name, result?.registrationState.errorCode], ['ProvisioningRegistrationFailedError', 400209]);
      assert.match(result.registrationState.errorMessage, reason);
    }
  }
  assert.match(await python(home, { iotHubHostName: 'nowhere.example' }), /^refused ClientError/);
  assert.deepEqual([home.devices(), east.devices()], [['pump'], []]);
  assert.match(await python(home, { iotHubHostName: HOST, payload: { hello: 2 } }), /payload {"hello": 2}[^]*telemetry acknowledged/);
});
