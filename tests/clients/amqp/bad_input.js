// Clients that misbehave. Meanwhile a good device sends, a good reader reads, and the node's memory is watched.
'use strict';

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');
const { message } = require('rhea');
const { KEY, PARTITIONS, createDevices, drover, metric, run, same, token, until } = require('./hub');
const { BATCH, Peer, data, refused, textOf } = require('./peer');
const { HEADER, MAX, OPEN, Wire, attach, begin, frame, rawFrame, transfer } = require('./wire');

/** Each flood is larger than this. */
const MEMORY_BYTES = 32e6;
const [DENIED, LIMIT] = ['amqp:unauthorized-access', 'amqp:resource-limit-exceeded'];
const [COMMANDS, EVENTS] = ['/messages/devicebound', '/devices/camera/messages/events'];
const good = { sent: [], isDone: false };
let fullPartition, timeouts;

/** Stores 50 MB in one partition. */
async function prepare() {
  await createDevices('good', 'camera', 'brief', 'renewed', 'vouched', 'steady', 'greedy');
  const backEnd = await Peer.owner();
  const camera = await (await Peer.connect()).device('camera');
  const first = await Promise.all(PARTITIONS.map((partition) => backEnd.reader(partition, { group: 'first' })));
  await camera.send('first');
  fullPartition = await until('its partition', () => PARTITIONS.find((_, index) => first[index].inbox.length));
  await Promise.all(first.map((reader) => reader.close()));
  const picture = { body: data(randomBytes(250_000)) };
  for (let round = 0; round < 50; round++) await Promise.all([0, 1, 2, 3].map(() => camera.send(picture)));

  good.readers = await Promise.all(PARTITIONS.map((partition) => backEnd.reader(partition, { after: '@latest' })));
  good.running = beGood(await (await Peer.connect()).device('good'), await metric('drover_process_allocated_bytes'));
}

async function beGood(device, before) {
  assert.ok(before > 0, 'the node reports its memory');
  while (!good.isDone) {
    good.sent.push(`good ${good.sent.length}`);
    await device.send(good.sent.at(-1));
    const more = (await metric('drover_process_allocated_bytes')) - before;
    assert.ok(more < MEMORY_BYTES, `the node holds ${more} bytes more`);
  }
}

async function framesBeforeLogin() {
  same(await new Wire(Buffer.from('GET / HTTP/1.1\r\n\r\n')).error(), undefined);
  same(await new Wire(HEADER, begin(0)).error(), 'close amqp:illegal-state');
  same(await Wire.stranger(attach(0, EVENTS)).error(), `detach ${DENIED}`);
  same(await Wire.stranger(transfer(0, Buffer.from('x'))).error(), 'close amqp:session:unattached-handle');
  same(await Wire.stranger(attach(0, '$cbs'), transfer(0, Buffer.alloc(20_000))).error(), 'close amqp:connection:framing-error');
}

async function lies() {
  for (const size of [MAX, 4]) same(await new Wire(HEADER, OPEN, rawFrame('', size)).error(), 'close amqp:connection:framing-error');
  let nested = '45';
  for (let depth = 0; depth < 1500; depth++) nested = `d0${(nested.length / 2 + 4).toString(16).padStart(8, '0')}00000001${nested}`;
  const values = {
    'a list of 4 billion items': 'd000000004ffffffff',
    'a list of 4 GB': 'd0ffffffff00000001',
    'a string of 4 GB': 'c00601b1ffffffff',
    'an array of 4 billion nulls': 'c00b01f000000005ffffffff40',
    'lists in lists': nested,
    'descriptors of descriptors': '00'.repeat(15_000),
  };
  for (const [what, value] of Object.entries(values)) {
    same(await new Wire(HEADER, OPEN, rawFrame(`005311${value}`)).error(), 'close amqp:decode-error', what);
    const wire = await Wire.owner(attach(0, COMMANDS));
    wire.socket.write(transfer(0, Buffer.from(`005373${value}`, 'hex'), { more: false }));
    same(await wire.error(), 'disposition amqp:decode-error', what);
  }
}

async function endlessTransfers() {
  const part = Buffer.alloc(60_000);
  const one = await Wire.owner(attach(0, COMMANDS));
  await one.flood(1000, () => transfer(0, part));
  same(await one.error(), 'detach amqp:link:message-size-exceeded');

  // Each of these stays below the limit of a message.
  const many = await Wire.owner(...Array.from({ length: 250 }, (_, handle) => attach(handle, COMMANDS)));
  await many.flood(1000, (index) => transfer(index >> 2, part));
  same(await many.error(), `detach ${LIMIT}`);
}

async function tooManyLinks() {
  for (const [wire, address] of [[Wire.stranger(), '$cbs'], [await Wire.owner(), COMMANDS]]) {
    await wire.flood(65_000, (handle) => attach(handle, address));
    same(await wire.error(), `close ${LIMIT}`);
  }
}

/** The SDK for Java begins a session for each of its devices before it sends a token. */
async function tooManySessions() {
  const wire = Wire.stranger();
  await wire.flood(65_000, (index) => begin(index + 1));
  same([await wire.error(), wire.all('begin').length], [`close ${LIMIT}`, 1024]);
}

async function oneDeviceTakesTooMuch() {
  const peers = await Promise.all(Array.from({ length: 17 }, () => Peer.connect()));
  for (const peer of peers.slice(1)) same(await peer.put('/devices/greedy'), 200);
  await refused(peers[0].put('/devices/greedy'), LIMIT);

  // Each message of a batch is stored with the model id.
  const properties = { 'com.microsoft:model-id': `dtmi:${'a'.repeat(200)};1` };
  const link = await peers[1].attach(peers[1].connection.open_sender({ target: '/devices/greedy/messages/events', source: 'test', properties }));
  const batch = message.encode({ body: message.data_sections(Array(8000).fill(message.encode({ body: data('x') }))) });
  assert.ok(batch.length < 256 * 1024);
  await refused(link.send(batch, BATCH), 'amqp:link:message-size-exceeded');
}

async function creditWithoutReading() {
  const wire = await Wire.owner(attach(0, `events/ConsumerGroups/greedy/Partitions/${fullPartition}`, { isReceiver: true }));
  wire.keepAlive().socket.pause();
  const windows = { next_incoming_id: 0, incoming_window: MAX, next_outgoing_id: 0, outgoing_window: MAX };
  wire.socket.write(frame('flow', { ...windows, handle: 0, delivery_count: 0, link_credit: MAX }));
  await until('the end of the connection', () => wire.isClosed);
}

async function neverLogsIn() {
  same(await Wire.stranger().keepAlive().error(), `end ${DENIED}`);
}

async function tokensEnd() {
  const putPolicy = (key) => drover(`policies put gateway --permissions device-connect --primary-key ${key}`);
  await putPolicy(KEY);
  const gateway = await Peer.connect();
  const [steady, vouched] = [await gateway.device('steady'), await gateway.device('vouched', { policy: 'gateway' })];
  const renewed = await gateway.device('renewed', { seconds: 8 });
  same(await gateway.put('/devices/renewed'), 200);
  const brief = await gateway.device('brief', { seconds: 8 });
  same(await gateway.put('/devices/camera', token('/devices/camera', { seconds: -5 })), 401);

  await putPolicy(Buffer.alloc(32, 'o').toString('base64'));
  same([await vouched.ended(), await brief.ended()], [DENIED, DENIED]);
  for (const id of ['vouched', 'brief', 'camera']) await refused(gateway.telemetry(id), DENIED);
  await Promise.all([steady.send('steady'), renewed.send('renewed'), (await gateway.device('brief')).send('brief')]);
}

async function theGoodHaveNoticedNothing() {
  await timeouts;
  good.isDone = true;
  await good.running;
  const read = () => good.readers.flatMap(({ inbox }) => inbox.map(textOf)).filter((body) => body.startsWith('good'));
  await until('all good messages', () => read().length >= good.sent.length);
  same(read(), good.sent);
}

/** These mostly wait for timers, so they run beside the other steps. */
function startTimeouts() {
  timeouts = Promise.all([creditWithoutReading(), neverLogsIn(), tokensEnd()]);
}

run(prepare, startTimeouts, framesBeforeLogin, lies, endlessTransfers, tooManyLinks, tooManySessions, oneDeviceTakesTooMuch, theGoodHaveNoticedNothing);
