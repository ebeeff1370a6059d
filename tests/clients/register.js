// A device that registers by itself with Azure's SDK for Node, unmodified, and then connects with what it was told. The argument is
// that of register.py, with `transport` (Mqtt, MqttWs, Amqp, AmqpWs or Http) and `hubPort` (MQTT over TLS).
// NODE_EXTRA_CA_CERTS names the CA.
'use strict';

const fs = require('fs');
const { Client, Message } = require('azure-iot-device');
const { Mqtt } = require('azure-iot-device-mqtt');
const { ProvisioningDeviceClient } = require('azure-iot-provisioning-device');
const { Amqp, AmqpWs } = require('azure-iot-provisioning-device-amqp');
const { Http } = require('azure-iot-provisioning-device-http');
const provisioning = require('azure-iot-provisioning-device-mqtt');
const { SymmetricKeySecurityClient } = require('azure-iot-security-symmetric-key');
const { X509Security } = require('azure-iot-security-x509');
const { usePort, say } = require('./script');

async function main({ port, hubPort, host, idScope, registrationId, transport, key, certificate, certificateKey }) {
  const x509 = certificate && {
    cert: fs.readFileSync(certificate, 'ascii'),
    key: fs.readFileSync(certificateKey, 'ascii'),
  };
  const security = key
    ? new SymmetricKeySecurityClient(registrationId, key)
    : new X509Security(registrationId, x509);
  const Transport = { ...provisioning, Amqp, AmqpWs, Http }[transport];
  usePort(port);
  let state;
  try {
    state = await ProvisioningDeviceClient.create(host, idScope, new Transport(), security).register();
  } catch (error) {
    say('refused', error.condition ?? error.name);
    return;
  }
  const { status, assignedHub, deviceId, substatus } = state;
  say('registered', { status, hub: assignedHub, device: deviceId, substatus });

  usePort(hubPort);
  const credential = key ? `SharedAccessKey=${key}` : 'x509=true';
  const device = Client.fromConnectionString(`HostName=${assignedHub};DeviceId=${deviceId};${credential}`, Mqtt);
  if (x509) {
    await device.setOptions(x509);
  }
  await device.open();
  await device.sendEvent(new Message('registered by itself'));
  say('telemetry acknowledged');
  await device.close();
}

main(JSON.parse(process.argv[2])).catch((error) => {
  console.error(error);
  process.exit(1);
});
