// A back end on Azure's Event Hubs SDK for Node, unmodified. The argument names the state of the stream: `fresh`, `sealed` or `removed`.
// The test restarts the node between them.
'use strict';

const assert = require('node:assert/strict');
const { createHash, webcrypto } = require('node:crypto');
const { EventHubConsumerClient, earliestEventPosition } = require('@azure/event-hubs');
const WebSocket = require('ws');
const { say } = require('../script');
const { HOST, PARTITIONS, createDevices, drover, inbox, metric, registry, run, same, until } = require('./hub');
const { Peer, data, refused, textOf } = require('./peer');

// The SDK needs this global, which Debian's Node 18 lacks.
globalThis.crypto ??= webcrypto;

const COUNT = 600;
const OUT_OF_RANGE = 'com.microsoft:argument-out-of-range';
let hub, client, partition;

async function connect() {
  hub = await drover('policies connection-string service --event-hubs');
  client = new EventHubConsumerClient('$Default', hub);
  same(await client.getPartitionIds(), PARTITIONS);
}

/** Sends messages, with twin changes between them and after them. */
async function send() {
  await createDevices('pump');
  const pump = await (await Peer.connect()).device('pump');
  const message = (n) => ({ body: data(`{"n":${n}}`), message_id: `m-${n}`, content_type: 'application/json', application_properties: { level: `${n % 3}` } });
  for (let first = 0; first < COUNT; first += 100) {
    await Promise.all(Array.from({ length: 100 }, (_, index) => pump.send(message(first + index))));
    await registry.updateTwin('pump', { tags: { first } }, '*');
  }
}

async function findPartition() {
  const all = await Promise.all(PARTITIONS.map((id) => client.getPartitionProperties(id)));
  [partition] = all.filter(({ isEmpty }) => !isEmpty);
}

/** Subscribes to the device's partition. Returns an inbox of events, with the errors and the last runtime metrics. */
function subscribe(consumer, options) {
  const events = Object.assign(inbox(), { errors: inbox() });
  const processEvents = async (batch, context) => {
    events.push(...batch);
    events.last = context.lastEnqueuedEventProperties;
  };
  const processError = async (error) => events.errors.push(error);
  events.subscription = consumer.subscribe(partition.partitionId, { processEvents, processError }, { maxBatchSize: 100, maxWaitTimeInSeconds: 0.1, ...options });
  return events;
}

async function read(consumer, startPosition, count) {
  const events = subscribe(consumer, { startPosition, trackLastEnqueuedEventProperties: true });
  await until(`${count} events`, () => events.length >= count || events.errors.length);
  await events.subscription.close();
  same([...events.errors], []);
  same(events.last.sequenceNumber, events.at(-1).sequenceNumber, 'the lag is 0');
  return [...events];
}

/** Prints a digest of all that it reads, for the test to compare. */
async function starts() {
  const events = await read(client, earliestEventPosition, COUNT);
  const sent = Array.from({ length: COUNT }, (_, n) => [{ n }, `m-${n}`, { level: `${n % 3}` }, 'pump']);
  same(events.map((event) => [event.body, event.messageId, event.properties, event.systemProperties['iothub-connection-device-id']]), sent);
  const { offset, sequenceNumber } = events[199];
  assert.ok(events[200].sequenceNumber > sequenceNumber + 1, 'there is a gap');
  same([partition.lastEnqueuedSequenceNumber, partition.lastEnqueuedOnUtc], [events.at(-1).sequenceNumber, events.at(-1).enqueuedTimeUtc]);

  const overWebSocket = new EventHubConsumerClient('other', hub.replace(/:\d+/, ''), { webSocketOptions: { webSocket: WebSocket } });
  const enqueuedOn = events[199].enqueuedTimeUtc;
  const later = events.findIndex(({ enqueuedTimeUtc }) => enqueuedTimeUtc > enqueuedOn);
  const shown = (list) => JSON.stringify(list.map((event) => [event, event.getRawAmqpMessage().properties]));
  for (const [start, first] of [[{ offset }, 200], [{ sequenceNumber, isInclusive: true }, 199], [{ sequenceNumber: sequenceNumber + 1 }, 200], [{ enqueuedOn }, later]]) {
    same(shown(await read(overWebSocket, start, COUNT - first)), shown(events.slice(first)));
  }
  say('read', createHash('sha256').update(shown(events)).digest('hex'));
}

async function errors() {
  const beyond = subscribe(client, { startPosition: { offset: '999999' } });
  same((await beyond.errors.next()).code, 'ArgumentOutOfRangeError');
  await beyond.subscription.close();
  await assert.rejects(client.getPartitionProperties('4'), { code: 'ArgumentOutOfRangeError' });
  const devices = await drover('policies connection-string device --event-hubs');
  await assert.rejects(new EventHubConsumerClient('$Default', devices, { retryOptions: { maxRetries: 0 } }).getPartitionIds(), { code: 'UnauthorizedError' });

  const owner = (ownerLevel) => subscribe(new EventHubConsumerClient('owned', hub), { ownerLevel, startPosition: earliestEventPosition });
  const first = owner(1);
  await first.next();
  await owner(2).next();
  same((await first.errors.next()).code, 'ReceiverDisconnectedError');
}

/** Tools that have only the hub's connection string find the endpoint in this way. */
async function redirect() {
  const { condition, info } = await (await Peer.owner()).receiver(`amqps://${HOST}/messages/events/$management`).catch((error) => error);
  same(condition, 'amqp:link:redirect');
  const [, entity] = /:\d+\/(.*)\/\$management/.exec(info.address);
  const found = `${process.env.HUB.replace(`HostName=${HOST}`, `Endpoint=sb://${info.hostname}/`)};EntityPath=${entity}`;
  same((await read(new EventHubConsumerClient('found', found), earliestEventPosition, COUNT)).length, COUNT);
}

/** A checkpoint that retention has overtaken is an error once, and then the group continues. */
async function removed() {
  const pump = await (await Peer.connect()).device('pump');
  const backEnd = await Peer.owner();
  const readers = await Promise.all(PARTITIONS.map((id) => backEnd.reader(id, { after: '@latest' })));
  await pump.send('where');
  const id = await until('its partition', () => PARTITIONS.find((_, index) => readers[index].inbox.length));
  await until('retention', async () => (await client.getPartitionProperties(id)).isEmpty);
  const resume = () => backEnd.reader(id, { group: 'late', after: 5 });
  await refused(resume().then((reader) => reader.next()), OUT_OF_RANGE);
  const resumed = await resume();
  await pump.send('new');
  await until('the new message', () => resumed.inbox.map(textOf).includes('new'));
}

const sealing = () => until('segments', async () => (await metric('drover_storage_sealed_messages_total')) >= COUNT);
const steps = { fresh: [send, findPartition, starts, errors, redirect], sealed: [sealing, findPartition, starts], removed: [removed] };

run(connect, ...steps[process.argv[2]]);
