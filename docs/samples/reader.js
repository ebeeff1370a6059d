// Prints all stored telemetry, then new messages as they arrive.
//
// npm install @azure/event-hubs

globalThis.crypto ??= require('node:crypto').webcrypto; // Only Node 18 needs this.
const { EventHubConsumerClient, earliestEventPosition } = require('@azure/event-hubs');

const client = new EventHubConsumerClient('$Default', process.env.EVENTHUB_CONNECTION_STRING);

client.subscribe(
  {
    async processEvents(events) {
      for (const event of events) {
        console.log(`${event.systemProperties['iothub-connection-device-id']}: ${JSON.stringify(event.body)}`);
      }
    },
    async processError(error) {
      console.error(error);
    },
  },
  { startPosition: earliestEventPosition },
);
