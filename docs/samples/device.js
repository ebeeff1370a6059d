// A device that sends a temperature each second and prints its commands.
//
// npm install azure-iot-device azure-iot-device-amqp

const { Client, Message } = require('azure-iot-device');
const { Amqp } = require('azure-iot-device-amqp');

const client = Client.fromConnectionString(process.env.IOTHUB_DEVICE_CONNECTION_STRING, Amqp);

client.on('message', async (command) => {
  console.log(`command: ${command.getData()}`);
  await client.complete(command);
});

setInterval(async () => {
  const body = JSON.stringify({ temperature: 20 + Math.round(Math.random() * 50) / 10 });
  const message = new Message(body);
  message.contentType = 'application/json';
  message.contentEncoding = 'utf-8';
  await client.sendEvent(message);
  console.log(`sent: ${body}`);
}, 1000);
