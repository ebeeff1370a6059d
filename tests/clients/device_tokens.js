// A device on Azure's SDK for Node over HTTPS that is given tokens in place of a key. The argument is that of device_tokens.py.
'use strict';

const assert = require('node:assert/strict');
const { promisify } = require('node:util');
const { Client, Message } = require('azure-iot-device');
const { Http } = require('azure-iot-device-http');
const { usePort } = require('./script');

async function main({ ca, port, tokens: [forged, first, second] }) {
  usePort(port);
  const client = Client.fromSharedAccessSignature(first, Http);
  const update = promisify(client.updateSharedAccessSignature.bind(client));
  // Without a policy for commands, this SDK never says that the options are set.
  await client.setOptions({ ca, http: { receivePolicy: { manualPolling: true } } });
  await client.sendEvent(new Message('first'));
  await update(forged);
  await assert.rejects(client.sendEvent(new Message('forged')), /Unauthorized/);
  await update(second);
  await client.sendEvent(new Message('second'));
  await client.close();
}

main(JSON.parse(process.argv[2])).catch((error) => {
  console.error(error);
  process.exit(1);
});
