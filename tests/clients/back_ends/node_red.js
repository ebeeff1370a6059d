// Node-RED without its editor, with one flow: each temperature is answered on the topic set/echo of its device. Arguments: port, password.
"use strict";

const fs = require("node:fs");
const path = require("node:path");
const RED = require("node-red");

const [port, password] = process.argv.slice(2);
const userDir = path.resolve(fs.mkdtempSync("node-red-"));
const echo = `return { topic: msg.topic.replace("temperature", "set/echo"), payload: msg.payload + " at QoS " + msg.qos };`;
// The MQTT nodes have the settings that the editor proposes: a random client id, MQTT 3.1.1, and a subscription at QoS 2.
const flows = [
  { id: "tab", type: "tab" },
  { id: "hub", type: "mqtt-broker", broker: "127.0.0.1", port, protocolVersion: "4", keepalive: "60", cleansession: true, autoConnect: true },
  { id: "in", z: "tab", type: "mqtt in", broker: "hub", topic: "+/temperature", qos: "2", datatype: "auto-detect", wires: [["echo"]] },
  { id: "echo", z: "tab", type: "function", func: echo, outputs: 1, wires: [["out"]] },
  { id: "out", z: "tab", type: "mqtt out", broker: "hub", qos: "2" },
];
fs.writeFileSync(`${userDir}/flows.json`, JSON.stringify(flows));
fs.writeFileSync(`${userDir}/flows_cred.json`, JSON.stringify({ hub: { user: "flows", password } }));

RED.init({
  userDir,
  flowFile: "flows.json",
  credentialSecret: false,
  httpAdminRoot: false,
  httpNodeRoot: false,
  telemetry: { enabled: false },
  logging: { console: { level: "warn" } },
});
RED.start();
