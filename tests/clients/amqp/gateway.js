// Many devices on one connection, as a gateway has them, and devices that change between AMQP and MQTT and between two nodes.
'use strict';

const mqtt = require('mqtt');
const rhea = require('rhea');
const WebSocket = require('ws');
const { HOST, PARTITIONS, createDevices, drover, inbox, registry, run, same, token, until } = require('./hub');
const { BATCH, Peer, data, refused, textOf } = require('./peer');

const IDS = Array.from({ length: 40 }, (_, number) => `meter-${number}`);
let gateway, senders, readers;

const stored = () => readers.flatMap(({ inbox }) => inbox);
const storedOf = (id) => stored().filter(({ message_annotations }) => message_annotations['iothub-connection-device-id'] === id);

/** Returns the bodies of all messages of the device, once the last one is `last`. */
async function bodies(id, last) {
  await until(`${last} of ${id}`, () => storedOf(id).map(textOf).includes(last));
  return storedOf(id).map(textOf);
}

async function manyDevices() {
  await createDevices(...IDS, 'meter', 'mover');
  const backEnd = await Peer.owner(1);
  readers = await Promise.all(PARTITIONS.map((partition) => backEnd.reader(partition, { group: 'gateway' })));
  gateway = await Peer.connect();
  senders = [];
  for (const id of IDS) senders.push(await gateway.device(id));
  await Promise.all(senders.map((sender, index) => sender.send(IDS[index])));
  for (const id of IDS) same(await bodies(id, id), [id]);
}

async function batch() {
  const parts = ['a', 'b', 'c'].map((body) => rhea.message.encode({ body: data(body), message_id: body, application_properties: { part: body } }));
  await senders[0].send(rhea.message.encode({ body: rhea.message.data_sections(parts) }), BATCH);
  same(await bodies(IDS[0], 'c'), [IDS[0], 'a', 'b', 'c']);
  same(storedOf(IDS[0]).slice(1).map(({ message_id, application_properties }) => message_id + application_properties.part), ['aa', 'bb', 'cc']);
}

/** P5. The id `meter` is a prefix of the ids that have tokens. */
async function noDeviceSpeaksForAnother() {
  const denied = (link) => refused(link, 'amqp:unauthorized-access');
  await denied(gateway.telemetry('meter'));
  await denied(gateway.commands('meter'));
  await denied(gateway.sender('/devices/meter/twin'));
  await denied(gateway.receiver('/devices/meter/methods/deviceBound'));
  await denied(gateway.sender('/messages/devicebound'));
  await denied(gateway.receiver('/messages/serviceBound/feedback'));
  await denied(gateway.reader(0));
  // The audience does not decide what a token opens.
  await gateway.put('/devices/meter', token('/devices/meter-1'));
  await denied(gateway.telemetry('meter'));

  const claim = { 'iothub-connection-device-id': 'meter-2' };
  await senders[1].send({ body: data('forged'), to: '/devices/meter-2/messages/events', message_annotations: claim });
  same(await bodies('meter-1', 'forged'), ['meter-1', 'forged']);

  const mailboxes = await Promise.all([gateway.commands('meter-1'), gateway.commands('meter-2')]);
  for (const id of ['meter-1', 'meter-2']) await drover(`commands send ${id} for-${id}`);
  same((await Promise.all(mailboxes.map((mailbox) => mailbox.next()))).map(textOf), ['for-meter-1', 'for-meter-2']);
  for (const id of ['meter-1', 'meter-2']) {
    await registry.updateTwin(id, { properties: { desired: { of: id } } }, '*');
    const twin = await (await gateway.pair(`/devices/${id}/twin`)).ask({ correlation_id: id, message_annotations: { operation: 'GET' }, body: data(' ') });
    same([twin.correlation_id, JSON.parse(textOf(twin)).desired.of], [id, id]);
  }

  // The SDK for C sends a request before the link for its response is attached. It also wants a number as max-message-size.
  const early = (await gateway.sender('/devices/meter-9/twin')).send({ correlation_id: 'early', message_annotations: { operation: 'GET' }, body: data(' ') });
  await new Promise(setImmediate);
  const [responses] = await Promise.all([gateway.receiver('/devices/meter-9/twin', { autoaccept: true }), early]);
  same([(await responses.next()).correlation_id, responses.link.remote.attach.max_message_size], ['early', 0]);
}

/** The link for telemetry keeps the device's session open meanwhile. */
async function commandsComeAgainInOrder() {
  const first = await gateway.commands('meter-6', { credit_window: 0 });
  first.link.add_credit(1);
  for (const body of ['1', '2', '3']) await drover(`commands send meter-6 ${body}`);
  same(textOf(await first.next()), '1');
  first.link.close();
  const second = await gateway.commands('meter-6');
  same([await second.next(), await second.next(), await second.next()].map(textOf), ['1', '2', '3']);
}

/** P6. The device loses its link, so that no later message overtakes one that was not stored. */
async function throttlingEndsOneLink() {
  const sent = Array.from({ length: 16 }, (_, number) => `${number}`.padEnd(200_000));
  const outcomes = await Promise.allSettled(sent.map((body) => senders[7].send(body)));
  same(await senders[7].ended(), 'com.microsoft:device-container-throttled');
  const accepted = sent.filter((_, index) => outcomes[index].status === 'fulfilled');
  await senders[8].send('meanwhile');
  same((await bodies('meter-7', accepted.at(-1))).slice(1).map(Number), accepted.map((_, index) => index));
  senders.splice(7, 1);
}

/** The SDKs for C# and Go name this subprotocol. */
async function overWebSocket() {
  const connection_details = rhea.websocket_connect(WebSocket)(`wss://${HOST}/$servicebus/websocket`, 'amqp');
  const peer = await Peer.connect(0, { connection_details });
  await (await peer.device('meter')).send('hello');
}

async function disablingEndsOneDevice() {
  await drover('devices disable meter-3');
  same(await senders[3].ended(), 'amqp:unauthorized-access');
  await refused(gateway.telemetry('meter-3'), 'amqp:unauthorized-access');
}

/** P4. A command that the replaced connection holds goes to the new one. */
async function takeovers() {
  const other = await Peer.connect(1);
  const links = [await other.device('mover'), await other.commands('mover')];
  await drover('commands send mover move --message-id move');
  await links[1].next();

  const login = { clientId: 'mover', username: `${HOST}/mover/?api-version=2021-04-12`, password: token('/devices/mover') };
  const overMqtt = mqtt.connect(`mqtts://${HOST}:8883`, { ...login, reconnectPeriod: 0 }).on('error', () => {});
  const [topics, ends] = [inbox(overMqtt, 'message'), inbox()];
  overMqtt.on('close', () => ends.push(true)).subscribe('devices/mover/messages/devicebound/#', { qos: 1 });
  for (const link of links) same(await link.ended(), 'amqp:link:stolen');
  same(new URLSearchParams((await topics.next()).split('/').at(-1)).get('$.mid'), 'move');
  same(ends.length, 0);

  const again = await Peer.connect(1);
  const back = await again.device('mover');
  await ends.next();
  await back.send('back');
  await (await again.device('meter-4')).send('elsewhere');
  same(await senders[4].ended(), 'amqp:link:stolen');
}

async function theOthersGoOn() {
  await Promise.all(senders.slice(5).map((sender) => sender.send('still here')));
  const state = async (id) => (await registry.get(id)).responseBody.connectionState;
  same(await state('meter-5'), 'Connected');
  await senders[5].close();
  await until('the end of its session', async () => (await state('meter-5')) === 'Disconnected');
}

run(manyDevices, batch, noDeviceSpeaksForAnother, commandsComeAgainInOrder, throttlingEndsOneLink, overWebSocket, disablingEndsOneDevice, takeovers, theOthersGoOn);
