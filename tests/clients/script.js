// What the scripts for Azure's SDKs for Node share.
'use strict';

const tls = require('tls');

const connect = tls.connect;

// `portFor` maps the port that a client dials. The AMQP library passes port and host before the options.
function redirect(portFor) {
  tls.connect = (...given) => {
    const [options, ...more] = typeof given[0] === 'object' ? given : [{ port: given[0], host: given[1], ...given[2] }, ...given.slice(3)];
    return connect({ ...options, port: portFor(options.port) }, ...more);
  };
}

// The SDKs dial 8883, 5671 or 443 and have no option for another port: the sockets below them are told here, as a redirect of the
// port would do it. Nothing else of the SDKs is touched.
function usePort(port) {
  redirect(() => port);
}

// The same for scripts that are back end and device at once, with the ports that `service_sdks::script` gives.
function useHub() {
  const ports = { 443: Number(process.env.HTTPS_PORT), 5671: Number(process.env.AMQPS_PORT), 8883: Number(process.env.MQTTS_PORT) };
  redirect((port) => ports[port] ?? port);
  return process.env.HUB;
}

function say(what, value = '') {
  console.log(what, typeof value === 'string' ? value : JSON.stringify(value));
}

module.exports = { usePort, useHub, say };
