// A back end on Azure's service SDK for Node, unmodified. It calls each function that works over HTTPS, and checks the answers.
// The argument is the hub's `transfers.url`, a folder.
'use strict';

const assert = require('assert/strict');
const { once } = require('events');
const fs = require('fs');
const http = require('http');
const { buffer } = require('stream/consumers');
const { setTimeout: pause } = require('timers/promises');
const device = require('azure-iot-device');
const { Mqtt } = require('azure-iot-device-mqtt');
const { Client, ConnectionString, DigitalTwinClient, IoTHubTokenCredentials, Registry, SharedAccessSignature } = require('azure-iothub');
const { useHub } = require('./script');

const hub = useHub();
const registry = Registry.fromConnectionString(hub);
const { HostName, SharedAccessKeyName, SharedAccessKey } = ConnectionString.parse(hub);
const token = SharedAccessSignature.create(HostName, SharedAccessKeyName, SharedAccessKey, Math.floor(Date.now() / 1000) + 3600).toString();
const same = assert.deepEqual;
const body = async (answer) => (await answer).responseBody;
const keyOf = (identity) => identity.authentication.symmetricKey.primaryKey;
const ids = (devices) => devices.map(({ deviceId }) => deviceId).sort();

async function devices() {
  // Ids that need escapes, or are words of other paths.
  for (const deviceId of ["a:.+%_#*?!(),=@;$'", 'query', 'registrations']) {
    const made = await body(registry.create({ deviceId }));
    await registry.update({ deviceId, status: 'disabled' });
    const read = await body(Registry.fromSharedAccessSignature(token).get(deviceId));
    same([read.deviceId, read.status, keyOf(read)], [deviceId, 'disabled', keyOf(made)]);
    same(await body(registry.getModulesOnDevice(deviceId)), []);
    await registry.delete(deviceId);
  }
  await registry.addDevices(['a', 'b', 'c', 'pump'].map((deviceId) => ({ deviceId })));
  const stale = await body(registry.get('a'));
  await registry.updateDevices([{ ...stale, status: 'disabled' }], false);
  same(await body(registry.getRegistryStatistics()), { totalDeviceCount: 4, enabledDeviceCount: 3, disabledDeviceCount: 1 });
  await assert.rejects(registry.removeDevices([stale, { deviceId: 'b' }], false), ({ name, responseBody }) => {
    same([name, ...JSON.parse(responseBody).errors.map(({ errorCode }) => errorCode)], ['ArgumentError', 'PreconditionFailed', 'PreconditionFailed']);
    return true;
  });
  await registry.removeDevices([stale], true);
  same(ids(await body(registry.list())), ['b', 'c', 'pump']);
}

async function modules() {
  const made = await body(registry.addModule({ deviceId: 'pump', moduleId: 'ai' }));
  await registry.updateModule({ ...made, managedBy: 'us' }, false);
  const read = await body(registry.getModule('pump', 'ai'));
  same([read.managedBy, keyOf(read)], ['us', keyOf(made)]);
  await registry.addModule({ deviceId: 'pump', moduleId: 'old' });
  await registry.removeModule('pump', 'old');
  same(await body(registry.getModulesOnDevice('pump')), [read]);
}

async function twinsAndQueries() {
  await registry.updateTwin('pump', { tags: { of: 'device' } }, '*');
  await registry.updateModuleTwin('pump', 'ai', { tags: { of: 'module' } }, '*');
  for (const [of, twin] of [['device', await body(registry.getTwin('pump'))], ['module', await body(registry.getModuleTwin('pump', 'ai'))]]) {
    await twin.update({ properties: { desired: { rate: 5 } } });
    await twin.get();
    same([twin.tags, twin.properties.desired.rate, twin.properties.desired.$version], [{ of }, 5, 2]);
  }
  const query = registry.createQuery('SELECT * FROM devices', 2);
  const pages = [];
  while (query.hasMoreResults) {
    pages.push((await query.nextAsTwin()).result);
  }
  same([pages[0].length, ids(pages.flat())], [2, ['b', 'c', 'pump']]);
  const { result, message } = await registry.createQuery('SELECT COUNT() AS n FROM devices.modules').next();
  same([result, message.headers['x-ms-item-type']], [[{ n: 1 }], 'Raw']);
}

async function methodsAndDigitalTwins() {
  const text = async (names, identity) => `HostName=${HostName};${names};SharedAccessKey=${keyOf(await body(identity))}`;
  const pump = device.Client.fromConnectionString(await text('DeviceId=pump', registry.get('pump')), Mqtt);
  const ai = device.ModuleClient.fromConnectionString(await text('DeviceId=pump;ModuleId=ai', registry.getModule('pump', 'ai')), Mqtt);
  await pump.setOptions({ modelId: 'dtmi:com:example:Pump;1' });
  const echo = (status) => (request, response) => response.send(status, request.payload);
  pump.onDeviceMethod('echo', echo(201));
  pump.onDeviceMethod('motor*echo', echo(202));
  ai.onMethod('echo', echo(203));

  const call = { methodName: 'echo', payload: { a: 1 }, connectTimeoutInSeconds: 60 };
  same((await Client.fromConnectionString(hub).invokeDeviceMethod('pump', call)).result, { status: 201, payload: { a: 1 } });
  same((await Client.fromSharedAccessSignature(token).invokeDeviceMethod('pump', 'ai', call)).result.status, 203);

  const client = new DigitalTwinClient(new IoTHubTokenCredentials(hub));
  const patch = [{ op: 'replace', path: '/rate', value: 6 }];
  const eTag = (await client.getDigitalTwin('pump'))._response.headers.get('etag');
  await client.updateDigitalTwin('pump', patch, eTag);
  await assert.rejects(client.updateDigitalTwin('pump', patch, eTag), { statusCode: 412, message: /PreconditionFailed/ });
  same((await client.getDigitalTwin('pump')).$metadata, { $model: 'dtmi:com:example:Pump;1', rate: { desiredValue: 6, desiredVersion: 3 } });
  const answers = [await client.invokeCommand('pump', 'echo', { a: 1 }), await client.invokeComponentCommand('pump', 'motor', 'echo', { a: 2 })];
  same(answers.map((answer) => [answer.xMsCommandStatuscode, answer.body.a]), [[201, 1], [202, 2]]);
  await Promise.all([pump.close(), ai.close()]);
}

// As much of Azure Blob Storage as small files need. The container `silent` never answers.
async function storage(blobs) {
  const server = http.createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://storage');
    const name = pathname.replace('/account/', '');
    const headers = { etag: '"1"', 'last-modified': new Date().toUTCString() };
    if (name.startsWith('silent/')) return server.emit('held', response);
    if (searchParams.get('sig') !== 'se+cret') return response.writeHead(403).end();
    if (request.method === 'PUT') {
      blobs[name] = await buffer(request);
      return response.writeHead(201, headers).end();
    }
    const blob = blobs[name];
    if (!blob) return response.writeHead(404).end();
    if (request.method === 'HEAD') return response.writeHead(200, { ...headers, 'content-length': blob.length }).end();
    const [first, last] = request.headers.range.match(/\d+/g).map(Number);
    const range = { 'content-range': `bytes ${first}-${last}/${blob.length}`, 'content-length': last + 1 - first };
    return response.writeHead(206, { ...headers, ...range }).end(blob.subarray(first, last + 1));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server;
}

async function ended(created) {
  let job = await created;
  while (['enqueued', 'running'].includes(job.status)) {
    assert.doesNotMatch(JSON.stringify(job), /cret/);
    await pause(50);
    job = await registry.getJob(job.jobId);
  }
  return [job.status, job.failureReason];
}

async function transfers(folder) {
  const blobs = {};
  const server = await storage(blobs);
  const container = (name, signature = 'se%2Bcret') => `http://127.0.0.1:${server.address().port}/account/${name}?sv=2020-08-04&sig=${signature}`;
  const lines = (text) => text.toString().trim().split('\n').map((line) => JSON.parse(line));
  const key = keyOf(await body(registry.get('pump')));

  same(await ended(registry.exportDevicesToBlob(container('out'), false)), ['completed', null]);
  await registry.delete('pump');
  // The hub reads a mebibyte at a time, so the first line comes in two pieces.
  blobs['in/devices.txt'] = Buffer.from(`\ufeff${' '.repeat((1 << 20) - 8)}{"id":"long"}\r\n{"id":\n{"id":"a b"}\n${blobs['out/devices.txt']}{"id":"c","importMode":"delete"}`);
  same(await ended(registry.importDevicesFromBlob(container('in'), container('out'))), ['completed', 'refused lines: 2, see importErrors.log']);
  same(lines(blobs['out/importErrors.log']).map(({ line, errorCode }) => [line, errorCode]), [[2, 'IotHubFormatError'], [3, 'ArgumentInvalid']]);
  same(ids(await body(registry.list())), ['b', 'long', 'pump']);

  assert.match(`${await ended(registry.exportDevicesToBlob(container('out', 'wrong'), false))}`, /^failed,devices.txt: access is denied/);
  assert.match(`${await ended(registry.importDevicesFromBlob(container('none'), container('out')))}`, /^failed,.* does not exist/);

  const held = once(server, 'held');
  const { jobId } = await registry.importDevicesFromBlob(container('silent'), container('out'));
  const dropped = once((await held)[0], 'close');
  await assert.rejects(registry.exportDevicesToBlob(container('out'), false), { name: 'TooManyDevicesError', responseBody: /JobQuotaExceeded/ });
  await registry.cancelJob(jobId);
  await dropped;

  same(await ended(registry.exportDevicesToBlobByIdentity(`${folder}/today`, true)), ['completed', null]);
  same(lines(fs.readFileSync(new URL(`${folder}/today/devices.txt`))).map(keyOf), [null, null, null, null]);
  same(await ended(registry.importDevicesFromBlobByIdentity(`${folder}/today`, folder)), ['completed', null]);
  same(keyOf(await body(registry.get('pump'))), key);
  for (const elsewhere of ['file:///etc', 'file:///etc?sig=1', `${folder}x`, `${folder}/..`, `${folder}/a%2F..%2F..`, 's3://other', 'https://localhost/c?sig=1']) {
    await assert.rejects(registry.exportDevicesToBlobByIdentity(elsewhere, false), { name: 'ArgumentError' }, elsewhere);
  }
  same((await body(registry.listJobs())).map(({ status }) => status), ['completed', 'completed', 'cancelled', 'failed', 'failed', 'completed', 'completed']);
}

async function main() {
  await devices();
  await modules();
  await twinsAndQueries();
  await methodsAndDigitalTwins();
  await transfers(process.argv[2]);
  process.exit(0);
}

// Node also ends when it waits for something that can never happen.
process.exitCode = 1;
main();
