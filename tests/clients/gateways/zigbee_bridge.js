// The MQTT client of Zigbee2MQTT, without a radio: this script plays one Zigbee device. Arguments: port, password.
// It connects twice, and lists the device only the first time, as Zigbee2MQTT does.
"use strict";

const fs = require("node:fs");

const [port, password] = process.argv.slice(2);
process.env.ZIGBEE2MQTT_DATA = fs.mkdtempSync("zigbee2mqtt-");
const mqtt = { server: `mqtt://127.0.0.1:${port}`, user: "zigbee2mqtt", password };
fs.writeFileSync(`${process.env.ZIGBEE2MQTT_DATA}/configuration.yaml`, JSON.stringify({ mqtt, advanced: { log_output: [] } }));

const EventBus = require("zigbee2mqtt/dist/eventBus").default;
const Mqtt = require("zigbee2mqtt/dist/mqtt").default;
require("zigbee2mqtt/dist/util/logger").default.init();

const NAME = "cellar/wine cooler";
const exposes = [
  { property: "temperature", access: 1 },
  { property: "cooler", access: 7 },
];
const device = { ieee_address: "0x00124b0012345678", type: "Router", friendly_name: NAME, definition: { model: "X1", exposes } };

async function main() {
  const bus = new EventBus();
  const first = new Mqtt(bus);
  await first.connect();
  await first.publish("bridge/devices", JSON.stringify([device]), { clientOptions: { retain: true, qos: 1 } });
  await first.disconnect();

  const bridge = new Mqtt(bus);
  await bridge.connect();
  const sending = setInterval(() => bridge.publish(NAME, JSON.stringify({ temperature: 30, cooler: 0 })), 200);
  bus.onMQTTMessage(bridge, ({ topic, message }) => {
    if (topic !== `zigbee2mqtt/${NAME}/set`) return;
    clearInterval(sending);
    for (const [name, value] of Object.entries(JSON.parse(message))) {
      console.log(`${{ cooler: "command", interval: "desired" }[name]} ${value}`);
    }
  });
}

main();
