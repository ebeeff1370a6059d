// Sends a command, and waits for the feedback that the device has completed it.
//
// npm install azure-iothub azure-iot-common

const { randomUUID } = require('node:crypto');
const { Message } = require('azure-iot-common');
const { Client } = require('azure-iothub');

async function main() {
  const client = Client.fromConnectionString(process.env.IOTHUB_CONNECTION_STRING);
  const command = new Message('open the valve');
  command.messageId = randomUUID();
  command.ack = 'full';

  await client.open();
  const { result: feedback } = await client.getFeedbackReceiver();
  feedback.on('message', (batch) => {
    const record = JSON.parse(batch.getData()).find((each) => each.originalMessageId === command.messageId);
    feedback.complete(batch, () => {
      if (record) {
        console.log(`feedback: ${record.statusCode}`);
        client.close();
      }
    });
  });
  await client.send(process.env.IOTHUB_DEVICE_ID, command);
}

main();
