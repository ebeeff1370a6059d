// A back end on Azure's service SDK for Node, unmodified. It calls each function that needs AMQP, at several nodes.
'use strict';

const assert = require('node:assert/strict');
const { Readable } = require('node:stream');
const { Message, NoRetry } = require('azure-iot-common');
const device = require('azure-iot-device');
const { Http } = require('azure-iot-device-http');
const { Amqp, AmqpWs, Client } = require('azure-iothub');
const { HOST, KEY, createDevices, hub, inbox, run, same, until } = require('./hub');
const { PORTS, Peer, textOf } = require('./peer');

// It needs escapes in an address.
const ID = 'valve:1%41';
let backEnds, mailbox;

const command = (messageId, more) => Object.assign(new Message(`do ${messageId}`), { messageId, ack: 'full' }, more);
const records = (message) => JSON.parse(message.data).map(({ deviceId, originalMessageId, statusCode }) => [deviceId, originalMessageId, statusCode]);

async function connect() {
  await createDevices(ID, 'full', 'camera');
  backEnds = [Client.fromConnectionString(hub.replace(HOST, `${HOST}:${PORTS[1]}`), Amqp), Client.fromConnectionString(hub, AmqpWs)];
  for (const backEnd of backEnds) {
    backEnd.setRetryPolicy(new NoRetry());
    await backEnd.open();
  }
  const peer = await Peer.connect();
  await peer.device(encodeURIComponent(ID));
  mailbox = await peer.commands(encodeURIComponent(ID));
}

async function commandsAndFeedback() {
  const expiryTimeUtc = Date.now() + 600_000;
  const sent = command('first', { correlationId: 'c-1', contentType: 'text/plain', contentEncoding: 'utf-8', expiryTimeUtc });
  sent.properties.add('rate', '7');
  await backEnds[0].send(ID, sent);
  const got = await mailbox.next();
  same([textOf(got), got.message_id, got.correlation_id, got.content_type, got.content_encoding], ['do first', 'first', 'c-1', 'text/plain', 'utf-8']);
  same([got.absolute_expiry_time, got.application_properties.rate, got.delivery.tag.length], [new Date(expiryTimeUtc), '7', 16]);
  got.delivery.accept();

  // The SDK accepts each message by itself, so another client releases one, and then leaves with it.
  const other = await (await Peer.owner(2)).receiver('/messages/serviceBound/feedback');
  const released = await other.next();
  released.delivery.release();
  same(textOf(await other.next()), textOf(released));
  await other.close();

  // Each record goes to one of two receivers.
  const seen = [];
  for (const backEnd of backEnds) {
    const { result: receiver } = await backEnd.getFeedbackReceiver();
    receiver.on('message', (message) => {
      same(message.contentType, 'application/vnd.microsoft.iothub.feedback.json');
      seen.push(...records(message));
      receiver.complete(message);
    });
  }
  const expected = [[ID, 'first', 'Success']];
  await until('the feedback that was left', () => seen.length);
  for (const [index, id] of ['a', 'b', 'c', 'd'].entries()) {
    await backEnds[index % 2].send(ID, command(id));
    (await mailbox.next()).delivery.reject();
    expected.push([ID, id, 'Rejected']);
    await until(`feedback for ${id}`, () => seen.length >= expected.length);
  }
  same(seen, expected);
}

async function errors() {
  const fails = (id, message, condition) => assert.rejects(backEnds[0].send(id, message), (error) => (same((error.amqpError ?? error).condition, condition), true));
  await fails('stranger', command('a'), 'amqp:not-found');
  await fails('full', new Message(Buffer.alloc(65 * 1024)), 'amqp:link:message-size-exceeded');
  await fails('full', command('late', { expiryTimeUtc: 1000 }), 'com.microsoft:argument-error');
  await Promise.all(Array.from({ length: 50 }, () => backEnds[0].send('full', command('repeated'))));
  await fails('full', command('one more'), 'amqp:resource-limit-exceeded');
}

async function fileNotifications() {
  const camera = device.Client.fromConnectionString(`HostName=${HOST};DeviceId=camera;SharedAccessKey=${KEY}`, Http);
  const upload = (name) => camera.uploadToBlob(name, Readable.from([Buffer.from(name)]), name.length);
  await upload('a.jpg');
  const holder = await Peer.owner(2);
  await (await holder.receiver('/messages/serviceBound/filenotifications')).next();

  // A receiver that goes away leaves its notification to another.
  const { result: receiver } = await backEnds[1].getFileNotificationReceiver();
  const notifications = inbox(receiver, 'message');
  holder.connection.close();
  const left = await notifications.next();
  const { deviceId, blobName, blobSizeInBytes } = JSON.parse(left.data);
  same([deviceId, blobName, blobSizeInBytes], ['camera', 'camera/a.jpg', 5]);
  await receiver.complete(left);
  await upload('b.jpg');
  same(JSON.parse((await notifications.next()).data).blobName, 'camera/b.jpg');
}

run(connect, commandsAndFeedback, errors, fileNotifications);
