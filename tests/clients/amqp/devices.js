// Devices and a module on Azure's SDK for Node over AMQP, unmodified. The arguments are the files of a certificate and of its key.
'use strict';

const assert = require('node:assert/strict');
const { X509Certificate } = require('node:crypto');
const fs = require('node:fs');
const { promisify } = require('node:util');
const { NoRetry } = require('azure-iot-common');
const { Client, Message, ModuleClient } = require('azure-iot-device');
const { Amqp, AmqpWs } = require('azure-iot-device-amqp');
const { say } = require('../script');
const { HOST, KEY, PARTITIONS, createDevices, drover, inbox, list, registry, run, same, service, token, until, withKey } = require('./hub');
const { Peer, textOf } = require('./peer');

const [cert, key] = process.argv.slice(2).map((file) => fs.readFileSync(file, 'ascii'));
const MESSAGE_ID = '0f8fad5b-d9cb-469f-a165-70867728950e';
const opened = [];
let readers;

/** Waits until the Event Hubs endpoint delivers a message with this body. */
function stored(body) {
  return until(body, () => readers.flatMap(({ inbox }) => inbox).find((message) => textOf(message) === body));
}

/** Without retries, which would hide a lost link. */
async function open(client, options) {
  client.setRetryPolicy(new NoRetry());
  client.on('disconnect', assert.fail);
  if (options) await client.setOptions(options);
  await client.open();
  opened.push(client);
  return client;
}

async function telemetry(client, id, method) {
  const system = { messageId: MESSAGE_ID, correlationId: 'c&1', contentType: 'text/plain', contentEncoding: 'utf-8' };
  const sent = Object.assign(new Message(`from ${id}`), system);
  sent.properties.add('color', 'light blue');
  sent.properties.add('dt-subject', 'thermostat');
  await client.sendEvent(sent);
  const { message_id, correlation_id, content_type, content_encoding, application_properties, message_annotations } = await stored(`from ${id}`);
  same([message_id, correlation_id, content_type, content_encoding], Object.values(system));
  same([application_properties, message_annotations['dt-subject']], [{ color: 'light blue' }, 'thermostat']);
  same(['device', 'module'].map((kind) => message_annotations[`iothub-connection-${kind}-id`]).filter(Boolean).join('/'), id);
  const { scope, type } = JSON.parse(message_annotations['iothub-connection-auth-method']);
  same(`${scope} ${type}`, method);
}

/** `names` are the ids of a device, or of a device and its module. */
async function twinAndMethod(client, ...names) {
  const kind = names.length > 1 ? 'Module' : '';
  const desire = (rate) => registry[`update${kind}Twin`](...names, { properties: { desired: { rate } } }, '*');
  await desire(1);
  const twin = await client.getTwin();
  same(twin.properties.desired.rate, 1);
  const patches = inbox(twin, 'properties.desired');
  const report = promisify(twin.properties.reported.update);
  await report({ answer: 42 });
  same((await registry[`get${kind}Twin`](...names)).responseBody.properties.reported.answer, 42);
  await assert.rejects(report({ 'a.b': 1 }), ({ amqpError }) => amqpError.name === 'FormatError');
  await desire(2);
  same(await until('a patch', () => patches.find(({ rate }) => rate === 2)), { rate: 2, $version: 3 });

  client[kind ? 'onMethod' : 'onDeviceMethod']('blink', ({ payload }, response) => response.send(201, { echo: payload }));
  const call = { methodName: 'blink', payload: [1, 'ü'], connectTimeoutInSeconds: 30 };
  same((await service.invokeDeviceMethod(...names, call)).result, { status: 201, payload: { echo: [1, 'ü'] } });
}

async function settlements(client, id) {
  const send = (body) => drover(`commands send ${id} ${body} --message-id ${body} --ack full --property rate=7 --content-type text/plain`);
  const ended = (count) => until('feedback', async () => {
    const feedback = (await list('commands feedback')).filter(({ deviceId }) => deviceId === id);
    return feedback.length === count && feedback.at(-1);
  });
  // This one waits before the device listens.
  await send('open');
  const commands = inbox(client, 'message');
  const first = await commands.next();
  same([first.data.toString(), first.messageId, first.contentType, first.properties.getValue('rate')], ['open', 'open', 'text/plain', '7']);
  await client.abandon(first);
  const again = await commands.next();
  same([again.messageId, again.transportObj.delivery_count - first.transportObj.delivery_count], ['open', 1]);
  await client.complete(again);
  same((await ended(1)).state, 'completed');
  await send('close');
  await client.reject(await commands.next());
  same((await ended(2)).state, 'rejected');
}

async function prepare() {
  const backEnd = await Peer.owner();
  readers = await Promise.all(PARTITIONS.map((partition) => backEnd.reader(partition)));
  await createDevices('key-Amqp', 'key-AmqpWs', 'renewing', 'lapsing', 'lasting');
}

async function eachTransport() {
  await Promise.all([Amqp, AmqpWs].map(async (transport) => {
    const [id, certified] = [`key-${transport.name}`, `x509-${transport.name}`];
    const device = await open(Client.fromConnectionString(`HostName=${HOST};DeviceId=${id};SharedAccessKey=${KEY}`, transport));
    await telemetry(device, id, 'device sas');
    await twinAndMethod(device, id);
    await settlements(device, id);

    await registry.addModule({ deviceId: id, moduleId: 'ai', ...withKey });
    const module = await open(ModuleClient.fromConnectionString(`HostName=${HOST};DeviceId=${id};ModuleId=ai;SharedAccessKey=${KEY}`, transport));
    await telemetry(module, `${id}/ai`, 'module sas');
    await twinAndMethod(module, id, 'ai');

    const primaryThumbprint = new X509Certificate(cert).fingerprint256.replaceAll(':', '');
    await registry.create({ deviceId: certified, authentication: { type: 'selfSigned', x509Thumbprint: { primaryThumbprint } } });
    const withCertificate = (name) => open(Client.fromConnectionString(`HostName=${HOST};DeviceId=${name};x509=true`, transport), { cert, key });
    await telemetry(await withCertificate(certified), certified, 'device x509');
    const forger = (await withCertificate(id)).removeAllListeners('disconnect');
    await assert.rejects(forger.sendEvent(new Message('forged')), { name: 'UnauthorizedError' });
  }));
}

async function wrongKey() {
  const forged = token('/devices/renewing', { key: Buffer.alloc(32).toString('base64') });
  await assert.rejects(open(Client.fromSharedAccessSignature(forged, Amqp)), { name: 'UnauthorizedError' });
}

/** Another device shows when the first token has expired. */
async function renewal() {
  const short = { seconds: 10 };
  const device = await open(Client.fromSharedAccessSignature(token('/devices/renewing', short), Amqp));
  const commands = inbox(device, 'message');
  await drover('commands send renewing before');
  const held = await commands.next();
  await promisify(device.updateSharedAccessSignature.bind(device))(token('/devices/renewing'));
  same(await (await (await Peer.connect()).device('lapsing', short)).ended(), 'amqp:unauthorized-access');
  await device.complete(held);
  await drover('commands send renewing after');
  same((await commands.next()).data.toString(), 'after');
}

/** When the script says "restart", the test stops the node in an orderly way and starts it again. */
async function reconnection() {
  await Promise.all(opened.map((client) => client.close()));
  const device = Client.fromSharedAccessSignature(token('/devices/lasting'), Amqp).on('disconnect', ({ transportObj }) => assert.fail(transportObj));
  const [connections, commands] = [inbox(device, 'connect'), inbox(device, 'message')];
  await drover('commands send lasting before');
  await device.complete(await commands.next());
  const stopped = Date.now();
  say('restart');
  await until('a new connection', () => connections.length > 1);
  // The SDK waits this long if the hub closes the connection without ending its session.
  assert.ok(Date.now() - stopped < 45_000);
  await drover('commands send lasting after');
  await until('a command', () => commands.some(({ data }) => data.toString() === 'after'));
}

const together = () => Promise.all([renewal(), eachTransport()]);

run(prepare, wrongKey, together, reconnection);
