// Attaches every kind of AMQP link as a scoped caller. The kinds are read from the hub's source: one that is not named here fails the test.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { Client } = require('azure-iothub');
const { HOST, KEY, run, same, token } = require('../amqp/hub');
const { Peer, refused } = require('../amqp/peer');

const LIMITED = { condition: 'amqp:unauthorized-access', message: /your access is limited to the scope/ };
const DEVICE_LINKS = { Events: 'messages/events', Commands: 'messages/devicebound', Methods: 'methods/devicebound', Twin: 'twin' };
const scoped = (resource) => token(resource, { policy: 'north' });
const status = async (pair, application_properties) => (await pair.ask({ message_id: '1', reply_to: 'test', application_properties, body: '' })).application_properties;

const ADDRESSES = {
  async Cbs(peer) {
    same([await peer.put('', scoped('')), await peer.put('/messages/events', scoped('/messages/events'))], [200, 200]);
    same(await peer.put('/devices/n-fan', scoped('/devices/n-fan')), 401);
  },
  async Management(peer) {
    const answer = await status(await peer.pair('$management'), { operation: 'READ', type: 'com.microsoft:partition', name: 'events', partition: '0' });
    assert.match(answer['status-description'], LIMITED.message);
  },
  Discovery: (peer) => refused(peer.receiver('/messages/events/$management'), 'amqp:link:redirect'),
  Partition: (peer) => assert.rejects(peer.reader(0), LIMITED),
  Feedback: (peer) => assert.rejects(peer.receiver('/messages/serviceBound/feedback'), LIMITED),
  Uploads: (peer) => assert.rejects(peer.receiver('/messages/serviceBound/filenotifications'), LIMITED),
  async Commands() {
    const backEnd = Client.fromConnectionString(`HostName=${HOST};SharedAccessKeyName=north;SharedAccessKey=${KEY}`);
    await backEnd.open();
    await backEnd.send('n-fan', 'start');
    for (const id of ['nowhere', 'south-pump']) await assert.rejects(backEnd.send(id, 'start'), { name: 'DeviceNotFoundError' });
  },
  async Device(peer) {
    for (const [kind, link] of Object.entries(DEVICE_LINKS)) {
      await refused(peer[kind === 'Commands' ? 'receiver' : 'sender'](`/devices/n-fan/${link}`), LIMITED.condition);
    }
  },
  async Registration(peer) {
    const pair = await peer.pair('scope/registrations/n-fan');
    await refused(status(pair, { 'iotdps-operation-type': 'iotdps-register' }), LIMITED.condition);
  },
};

function allAreKnown() {
  const source = fs.readFileSync(path.join(__dirname, '../../../node/amqp/src/address.rs'), 'utf8');
  const variants = (name) => source.split(`enum ${name} {`)[1].split('\n}')[0].match(/(?<=^ {4})[A-Z]\w*/gm).sort();
  same(variants('Address'), Object.keys(ADDRESSES).sort());
  same(variants('DeviceLink'), Object.keys(DEVICE_LINKS).sort());
}

async function attachAll() {
  const peer = await Peer.connect();
  for (const [name, attach] of Object.entries(ADDRESSES)) {
    console.log('address', name);
    await attach(peer);
  }
}

run(allAreKnown, attachAll);
