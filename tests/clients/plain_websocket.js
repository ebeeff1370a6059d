// MQTT.js over ws://, as the clients of a mosquitto use it. Arguments: the address, a user and its password.
'use strict';

const assert = require('assert/strict');
const { once } = require('events');
const mqtt = require('mqtt');

const [address, username, password] = process.argv.slice(2);

function connect(path, options) {
  const client = mqtt.connect(`ws://${address}${path}`, { username, password, reconnectPeriod: 0, ...options });
  return client.on('close', () => client.disconnecting || client.emit('error', new Error(`${path} was closed`)));
}

async function main() {
  for (const [path, options] of [
    ['/', {}],
    ['/mqtt', { protocolVersion: 5 }],
    ['/any/path', { protocolId: 'MQIsdp', protocolVersion: 3 }],
    ['/mqtt', { wsOptions: { origin: 'http://dashboard.example' } }],
  ]) {
    const client = connect(path, options);
    client.subscribe('home/door', () => client.publish('home/door', path, { qos: 1 }));
    const [, payload] = await once(client, 'message');
    assert.equal(String(payload), path);
    await new Promise((ended) => client.end(ended));
  }

  const guesser = connect('/', { password: 'wrong' });
  await assert.rejects(once(guesser, 'connect'), /Not authorized/);
  guesser.end(true);
  for (const path of ['/', '/devices', '/api/v1/Mqtt/ListDenials'])
    assert.equal((await fetch(`http://${address}${path}`)).status, 404, path);
}

main().then(() => process.exit(0));
