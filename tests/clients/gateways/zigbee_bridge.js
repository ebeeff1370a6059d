// The MQTT client of Zigbee2MQTT, without a radio: this script plays one Zigbee device. It has the file of the guide. Arguments: port, password, CA.
// It connects twice, and lists the device only the first time, as Zigbee2MQTT does.
"use strict";

const fs = require("node:fs");

const [port, password, ca] = process.argv.slice(2);
process.env.ZIGBEE2MQTT_DATA = fs.mkdtempSync("zigbee2mqtt-");
const guide = fs.readFileSync(`${__dirname}/../../../docs/guides/devices/zigbee2mqtt.md`, "utf8");
const file = /```yaml\n(.*?)```/s.exec(guide)[1].replace("hub.example.com:8883", `localhost:${port}`);
const local = file.replace("PASSWORD", password).replace(/ca: .*/, `ca: ${ca}`).replace("advanced:", "advanced:\n  log_output: []");
fs.writeFileSync(`${process.env.ZIGBEE2MQTT_DATA}/configuration.yaml`, local);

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
