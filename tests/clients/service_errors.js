// Provokes each error of the HTTPS port, and checks the exception that Azure's SDKs for Node make of it.
// The argument names one of the functions at the end.
'use strict';

const assert = require('assert/strict');
const { once } = require('events');
const { promisify } = require('util');
const device = require('azure-iot-device');
const { NoRetry } = require('azure-iot-common');
const { Http } = require('azure-iot-device-http');
const { Client, Registry } = require('azure-iothub');
const { ProvisioningServiceClient } = require('azure-iot-provisioning-service');
const mqtt = require('mqtt');
const { useHub } = require('./script');

const hub = useHub();
const registry = Registry.fromConnectionString(hub);
const client = Client.fromConnectionString(hub);
client.setRetryPolicy(new NoRetry());
const KEY = Buffer.alloc(32, 1).toString('base64');
const WRONG_KEY = Buffer.alloc(32, 2).toString('base64');
const VERSION = '?api-version=2021-04-12';

async function refused(status, code, exception, call) {
  const error = await call.then(() => assert.fail(`no ${code}`), (thrown) => thrown);
  const { response } = error.innerError ?? error;
  assert.deepEqual([response?.statusCode, response?.headers['iothub-errorcode'], error.name], [status, code, exception], `${code}: ${error.name} ${error.responseBody}`);
  return error;
}

// For requests that the public functions would not send: the SDK's layer below them.
function send(method, path, body = null, headers = {}) {
  const rest = registry._restApiClient;
  return promisify(rest.executeApiCall.bind(rest))(method, path, { 'Content-Type': 'application/json', ...headers }, body);
}

const create = (deviceId, more) => registry.create({ deviceId, authentication: { symmetricKey: { primaryKey: KEY, secondaryKey: KEY } }, ...more });
const wait = (methodName) => client.invokeDeviceMethod('valve', { methodName, connectTimeoutInSeconds: 60 });
const many = (length, make) => Array.from({ length }, (_, number) => make(`n${number}`));

async function ofRegistry() {
  await create('pump');
  await Promise.all(many(50, (moduleId) => registry.addModule({ deviceId: 'pump', moduleId })));
  await refused(400, 'InvalidProtocolVersion', 'ArgumentError', send('GET', '/devices/pump'));
  await refused(400, 'ArgumentInvalid', 'ArgumentError', create('two words'));
  await refused(400, 'ArgumentInvalid', 'ArgumentError', create('short', { authentication: { symmetricKey: { primaryKey: 'AAAA' } } }));
  await refused(400, 'ArgumentInvalid', 'ArgumentError', send('PUT', `/devices/one${VERSION}`, { deviceId: 'other' }));
  await refused(400, 'ArgumentInvalid', 'ArgumentError', registry.updateTwin('pump', { tags: { 'a.b': 1 } }, '*'));
  await refused(400, 'ArgumentInvalid', 'ArgumentError', registry.createQuery('SELECT FROM').next());
  await refused(400, 'ArgumentInvalid', 'ArgumentError', registry.createQuery('SELECT * FROM devices', -2).next());
  await refused(400, 'ArgumentInvalid', 'ArgumentError', registry.createQuery('SELECT * FROM devices').next('no token'));
  await refused(400, 'ArgumentNull', 'ArgumentError', send('PUT', `/devices/one${VERSION}`));
  await refused(400, 'IotHubFormatError', 'ArgumentError', registry.updateTwin('pump', '{"tags":', '*'));
  await refused(400, 'DeviceDefinedMultipleTimes', 'ArgumentError', registry.addDevices([{ deviceId: 'a' }, { deviceId: 'a' }]));
  await refused(401, 'IotHubUnauthorizedAccess', 'UnauthorizedError', Registry.fromConnectionString(hub.replace(/Key=.*/, `Key=${WRONG_KEY}`)).list());
  const entra = { getToken: async () => ({ token: 'of a directory', expiresOnTimestamp: Infinity }) };
  await refused(401, 'IotHubUnauthorizedAccess', 'UnauthorizedError', Registry.fromTokenCredential('localhost', entra).list());
  await refused(403, 'OperationNotAvailableInCurrentTier', 'TooManyDevicesError', create('edge', { capabilities: { iotEdge: true } }));
  await refused(404, 'GenericNotFound', 'Error', send('GET', `/twins/pump/other${VERSION}`));
  await refused(404, 'DeviceNotFound', 'DeviceNotFoundError', registry.getTwin('none'));
  await refused(404, 'DeviceNotFound', 'DeviceNotFoundError', registry.update({ deviceId: 'none' }));
  await refused(404, 'DeviceNotFound', 'DeviceNotFoundError', registry.getModulesOnDevice('none'));
  await refused(404, 'JobNotFound', 'Error', registry.cancelJob('none'));
  await refused(404, 'ModuleNotFound', 'Error', registry.getModuleTwin('pump', 'none'));
  await refused(405, 'GenericMethodNotAllowed', 'Error', send('DELETE', `/twins/pump${VERSION}`));
  await refused(409, 'DeviceAlreadyExists', 'DeviceAlreadyExistsError', create('pump'));
  await refused(409, 'ModuleAlreadyExistsOnDevice', 'DeviceAlreadyExistsError', registry.addModule({ deviceId: 'pump', moduleId: 'n0' }));
  await refused(412, 'PreconditionFailed', 'InvalidEtagError', registry.updateTwin('pump', { tags: {} }, 'AAAAAAAAAAE='));
  await refused(413, 'MessageTooLarge', 'Error', registry.updateTwin('pump', { tags: { a: 'x'.repeat(1 << 20) } }, '*'));
  await refused(413, 'TooManyDevices', 'Error', send('POST', `/devices${VERSION}`, many(101, (id) => ({ id }))));
  await refused(413, 'TooManyModulesOnDevice', 'Error', registry.addModule({ deviceId: 'pump', moduleId: 'more' }));
  assert.equal((await registry.list()).responseBody.length, 1, 'nothing that was refused is stored');
}

async function ofMethods() {
  await create('valve');
  const call = (methodName, responseTimeoutInSeconds = 60) => client.invokeDeviceMethod('valve', { methodName, responseTimeoutInSeconds });
  await refused(400, 'ArgumentInvalid', 'ArgumentError', call('soon', 4));
  const { responseBody } = await refused(404, 'DeviceNotOnline', 'Error', call('away'));
  assert.equal(JSON.parse(JSON.parse(responseBody).Message).errorCode, 404103);

  // No SDK answers so badly.
  const password = device.SharedAccessSignature.create('localhost', 'valve', KEY, Math.floor(Date.now() / 1000) + 3600).toString();
  const valve = mqtt.connect('mqtts://localhost:8883', { clientId: 'valve', username: 'localhost/valve', password, reconnectPeriod: 0 });
  await once(valve, 'connect');
  await promisify(valve.subscribe.bind(valve))('$iothub/methods/POST/#');
  valve.on('message', (topic) => {
    const [name, id] = topic.split('/').slice(3);
    if (name === 'garble') valve.publish(`$iothub/methods/res/200/${id}`, 'not JSON');
    if (name === 'leave') valve.end(true);
  });
  await refused(502, 'BadDeviceResponse', 'BadDeviceResponseError', call('garble'));
  await refused(504, 'GatewayTimeout', 'GatewayTimeoutError', call('ignore', 5));
  await refused(404, 'DeviceConnectionClosedRemotely', 'Error', call('leave'));
  await refused(429, 'ThrottlingException', 'ThrottlingError', Promise.all(many(20, wait)));
}

async function enrollWithoutEnd() {
  const service = ProvisioningServiceClient.fromConnectionString(hub);
  for (const group of many(1_001, (enrollmentGroupId) => ({ enrollmentGroupId, attestation: { type: 'symmetricKey' } }))) await service.createOrUpdateEnrollmentGroup(group);
}

function connect(id, key = KEY) {
  const sender = device.Client.fromConnectionString(`HostName=localhost;DeviceId=${id};SharedAccessKey=${key}`, Http);
  sender.setRetryPolicy(new NoRetry());
  return sender;
}

const parts = {
  async backEnd() {
    const stalled = refused(400, 'RequestTimedOut', 'ArgumentError', send('PUT', `/devices/late${VERSION}`, null, { 'Content-Length': 2 }));
    await ofRegistry();
    await ofMethods();
    await refused(403, 'IotHubQuotaExceeded', 'TooManyDevicesError', enrollWithoutEnd());
    await stalled;
    // This hub has no place for files.
    await refused(400, 'InvalidOperation', 'BlobSasError', connect('pump').uploadToBlob('a', process.stdin, 1));
  },

  // The hub takes files, and one message a second of each device.
  async device() {
    await Promise.all([create('pump'), create('off', { status: 'disabled' })]);
    const pump = connect('pump');
    const message = (bytes) => new device.Message('x'.repeat(bytes));
    await refused(400, 'ArgumentInvalid', 'ArgumentError', pump.sendEvent(Object.assign(message(1), { messageId: 'm'.repeat(200) })));
    await refused(401, 'IotHubUnauthorizedAccess', 'UnauthorizedError', connect('pump', WRONG_KEY).sendEvent(message(1)));
    await refused(403, 'DeviceDisabled', 'IotHubQuotaExceededError', connect('off').sendEvent(message(1)));
    await refused(412, 'DeviceMessageLockLost', 'Error', pump.complete(Object.assign(message(1), { lockToken: 'none' })));
    await refused(413, 'MessageTooLarge', 'MessageTooLargeError', pump.sendEvent(message(300_000)));
    const places = await Promise.all(many(10, (name) => pump.getBlobSharedAccessSignature(name)));
    await refused(403, 'DeviceMaximumActiveFileUploadLimitExceeded', 'Error', pump.getBlobSharedAccessSignature('more'));
    await pump.notifyBlobUploadStatus(places[0].correlationId, false, 500, 'given up');
    await pump.getBlobSharedAccessSignature('more');
    await refused(429, 'ThrottlingException', 'Error', Promise.all(many(30, () => pump.sendEvent(message(1)))));
  },

  async withoutMajority() {
    await refused(503, 'ServiceUnavailable', 'ServiceUnavailableError', create('late'));
  },

  // The hub has room for eight waiting requests.
  async busy() {
    await create('valve');
    await refused(503, 'ServerBusy', 'ServiceUnavailableError', Promise.all(many(12, wait)));
  },
};

// Node also ends when it waits for something that can never happen.
process.exitCode = 1;
parts[process.argv[2]]().then(() => process.exit(0));
