// What the scripts for Azure's SDKs for Node share.
'use strict';

const tls = require('tls');

const connect = tls.connect;

// The SDKs dial 8883 or 443 and have no option for another port: the sockets below them are told here, as a redirect of the
// port would do it. Nothing else of the SDKs is touched.
function usePort(port) {
  tls.connect = (options, ...more) => connect({ ...options, port }, ...more);
}

// The same for scripts that are back end and device at once, with the ports that `service_sdks::script` gives.
function useHub() {
  const ports = { 443: Number(process.env.HTTPS_PORT), 8883: Number(process.env.MQTTS_PORT) };
  tls.connect = (options, ...more) => connect({ ...options, port: ports[options.port] ?? options.port }, ...more);
  return process.env.HUB;
}

function say(what, value = '') {
  console.log(what, typeof value === 'string' ? value : JSON.stringify(value));
}

module.exports = { usePort, useHub, say };
