// What a person enters into each kind of device, in the words of its own settings. docs/guides/devices has the longer guides.
import type { Hub } from '../gen/drover/admin/v1/cluster_pb';
import type { DeviceType } from '../gen/drover/admin/v1/types_pb';
import { shell } from './query';

/** A new device, and where it reaches the hub. */
export interface Login {
  id: string;
  /** Its key, password or token. */
  secret: string;
  host: string;
  port: number;
  isPlain: boolean;
  httpsUrl: string;
}

export interface Setup {
  title: string;
  credential: 'sas' | 'password' | 'token' | 'selfSigned';
  /** A typical id, and what the id must be. */
  example: string;
  rule?: string;
  /** Where the settings go. */
  advice: string;
  settings: (login: Login) => [name: string, value: string][];
  /** It takes a URL, and not the host and the port of MQTT. */
  hasUrl?: boolean;
  paste?: (login: Login) => string;
}

const password = ({ id, secret }: Login): [string, string][] => [
  ['User name', id],
  ['Password', secret],
];
const lines = (...all: (string | false)[]) => all.filter(Boolean).join('\n');

export const AZURE: Setup = {
  title: 'Azure SDK',
  credential: 'sas',
  example: 'pump-17',
  hasUrl: true,
  advice: 'Give the connection string to the SDK.',
  settings: ({ host, id, secret }) => [
    ['Connection string', `HostName=${host};DeviceId=${id};SharedAccessKey=${secret}`],
  ],
};

const OTHER = {
  credential: 'password',
  example: 'boiler',
  advice: 'Enter these in the MQTT settings of the device. Any client id will do.',
  settings: password,
} as const;

export const GENERIC = {
  ...OTHER,
  title: 'Any MQTT device',
  settings: (login) => [...password(login), ['Topic', `${login.id}/temperature`]],
  paste: ({ host, port, isPlain, id, secret }) =>
    `mosquitto_pub -h ${host} -p ${port}${isPlain ? '' : ' --cafile ca.pem'} -u ${shell(id)} -P ${shell(secret)} -t ${shell(`${id}/temperature`)} -m 21.5`,
} satisfies Setup;

const KNOWN = new Map(
  Object.entries<Setup>({
    generic: GENERIC,
    aws: {
      title: 'AWS IoT thing',
      credential: 'selfSigned',
      example: 'pump',
      rule: 'The name of the thing.',
      advice:
        'Use the host as the endpoint, and replace the CA of Amazon with that of this hub. The device keeps its certificate.',
      settings: ({ id }) => [['Client id', id]],
    },
    chirpstack: {
      ...OTHER,
      title: 'ChirpStack',
      example: 'chirpstack',
      advice: 'Add this to chirpstack.toml. Each sensor becomes a child of this device.',
      paste: ({ host, port, isPlain, id, secret }) =>
        lines(
          '[integration.mqtt]',
          `server = "${isPlain ? 'tcp' : 'ssl'}://${host}:${port}"`,
          !isPlain && 'ca_cert = "ca.pem"',
          `username = "${id}"`,
          `password = ${JSON.stringify(secret)}`,
          'json = true',
          'qos = 1',
        ),
    },
    esphome: {
      ...OTHER,
      title: 'ESPHome',
      example: 'garage',
      rule: 'The topic_prefix of the device, which is its name by default.',
      advice: 'Add this to the configuration of the device.',
      paste: ({ host, port, isPlain, id, secret }) =>
        lines(
          'mqtt:',
          `  broker: ${host}`,
          `  port: ${port}`,
          !isPlain && '  certificate_authority: !secret drover_ca',
          `  username: "${id}"`,
          `  password: ${JSON.stringify(secret)}`,
          '  log_topic: null',
        ),
    },
    shelly: {
      ...OTHER,
      title: 'Shelly',
      example: 'shellyplus1-a8032ab1',
      rule: 'The MQTT prefix that the device shows under Settings, MQTT.',
      advice: 'Enter these under Settings, MQTT. Enable RPC over MQTT, and RPC status notifications over MQTT.',
    },
    'shelly-gen1': {
      ...OTHER,
      title: 'Shelly, first generation',
      example: 'shelly1-B929CC',
      rule: 'The id in the topics of the device, after shellies/.',
      advice:
        'Enable MQTT under Internet & Security, Advanced. These devices need the port without TLS, on a network that you trust.',
    },
    sparkplug: {
      ...OTHER,
      title: 'Sparkplug B',
      example: 'plant:line1',
      rule: 'The group and the edge node, as GROUP:NODE.',
      advice: 'Enter these in the edge node. Its devices become its children.',
    },
    tasmota: {
      ...OTHER,
      title: 'Tasmota',
      example: 'plug7',
      rule: 'The Topic that the device shows under Configuration, Configure MQTT.',
      advice: 'Enter these under Configuration, Configure MQTT.',
      settings: ({ id, secret }) => [
        ['User', id],
        ['Password', secret],
        ['Topic', id],
        ['Full Topic', '%prefix%/%topic%/'],
      ],
    },
    thingsboard: {
      title: 'ThingsBoard',
      credential: 'token',
      example: 'meter',
      advice: 'Enter these in the firmware, or in tb_gateway.json. The devices of a gateway become its children.',
      settings: ({ secret }) => [['Access token', secret]],
    },
    ttn: {
      title: 'The Things Stack',
      credential: 'token',
      example: 'things',
      hasUrl: true,
      advice: 'Add a custom webhook to your application. Each sensor becomes a child of this device.',
      settings: ({ httpsUrl, id, secret }) => [
        ['Webhook format', 'JSON'],
        ['Base URL', `${httpsUrl}/ingest/${encodeURIComponent(id)}`],
        ['Header Authorization', `Bearer ${secret}`],
        ['Path of the uplink message', '/up'],
      ],
    },
    zigbee2mqtt: {
      ...OTHER,
      title: 'Zigbee2MQTT',
      example: 'zigbee2mqtt',
      rule: 'The base topic.',
      advice: 'Add this to configuration.yaml. Each Zigbee device becomes a child of this device.',
      paste: ({ host, port, isPlain, id, secret }) =>
        lines(
          'mqtt:',
          `  server: ${isPlain ? 'mqtt' : 'mqtts'}://${host}:${port}`,
          !isPlain && '  ca: ca.pem',
          `  base_topic: "${id}"`,
          `  user: "${id}"`,
          `  password: ${JSON.stringify(secret)}`,
        ),
    },
  }),
);

/** A type of your own is set up like the built-in one with its dialect. */
export const setupOf = ({ name, dialect }: DeviceType): Setup =>
  KNOWN.get(name) ?? { ...(KNOWN.get(dialect) ?? OTHER), title: name };

/** It uses TLS, unless the hub is local and has a port without. */
export function loginAt(
  { hostNames: [host = location.hostname], mqttPort, mqttsPort, httpsPort, publicUrl }: Hub,
  id: string,
  secret: string,
): Login {
  const isPlain = mqttPort !== 0 && (host === 'localhost' || !mqttsPort);
  const httpsUrl = publicUrl || `https://${host}:${httpsPort}`;
  return { id, secret, host, port: isPlain ? mqttPort : mqttsPort, isPlain, httpsUrl };
}

export function addressOf({
  hostNames: [host = location.hostname],
  mqttPort,
  mqttsPort,
}: Hub): [name: string, value: string][] {
  const ports: [string, number][] = [
    ['Port with TLS', mqttsPort],
    ['Port without TLS', mqttPort],
  ];
  return [
    ['Host', host],
    ...ports.filter(([, port]) => port).map(([name, port]): [string, string] => [name, String(port)]),
  ];
}
