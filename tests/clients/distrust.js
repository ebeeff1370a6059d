// MQTT.js without the hub's CA file. Node.js then closes the connection without a TLS alert. Argument: the port.
'use strict';

require('mqtt').connect(`mqtts://localhost:${process.argv[2]}`, { reconnectPeriod: 0 }).on('error', ({ code }) => console.log(code));
