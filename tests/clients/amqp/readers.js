// Readers of the Event Hubs endpoint at five nodes: their limits, their epochs, and the routes that lead to them. With three replicas of
// each shard, the first node lacks some.
'use strict';

const { PARTITIONS, createDevices, drover, registry, run, same, until } = require('./hub');
const { PORTS, Peer, refused, textOf } = require('./peer');

const STOLEN = 'amqp:link:stolen';
let nodes;

async function connect() {
  nodes = await Promise.all(PORTS.map((_, node) => Peer.owner(node)));
}

async function fiveReaders() {
  const read = (node, group = 'five') => nodes[node].reader(0, { group });
  const five = await Promise.all([0, 0, 0, 1, 1].map((node) => read(node)));
  await refused(read(2), 'amqp:resource-limit-exceeded');
  await read(2, 'another');
  await nodes[2].reader(1, { group: 'five' });
  await five[0].close();
  await until('a free place', () => read(2).catch(() => false));
}

async function epochs() {
  const read = (node, epoch) => nodes[node].reader(0, { group: 'epochs', epoch });
  const plain = await read(0);
  const first = await read(1, 5);
  same(await plain.ended(), STOLEN);
  await refused(read(0), STOLEN);
  await refused(read(0, 4), STOLEN);
  const equal = await read(2, 5);
  same(await first.ended(), STOLEN);
  const higher = await read(2, 6);
  same(await equal.ended(), STOLEN);
  await higher.close();
  await until('a reader without an epoch', () => read(3).catch(() => false));
}

/** Routes are evaluated at the time of reading, so each step waits for its messages before the routes change. */
async function routes() {
  const ids = Array.from({ length: 12 }, (_, number) => `pump-${number}`);
  await createDevices(...ids);
  const gateway = await Peer.connect();
  const pumps = [];
  for (const id of ids) pumps.push(await gateway.device(id));
  await Promise.all(ids.map((id) => registry.updateTwin(id, { tags: { site: 'north', name: id } }, '*')));
  const put = (line, ...more) => drover(`routes put --to events ${line}`, ...more);
  const readers = await Promise.all(PARTITIONS.map((partition) => nodes[0].reader(partition)));
  const sendAll = (...bodies) => Promise.all(pumps.flatMap((pump) => bodies.map((body) => pump.send(body))));
  /** Each device must have exactly these events next, as `[body, properties]`. */
  const expect = async (eventsOf) => {
    const count = ids.flatMap(eventsOf).length;
    await until(`${count} events`, () => readers.flatMap(({ inbox }) => inbox).length >= count);
    const arrived = readers.map(({ inbox }) => inbox.splice(0));
    same(arrived.filter((events) => !events.length), [], 'each partition has a device');
    for (const id of ids) {
      const own = arrived.flat().filter(({ message_annotations }) => message_annotations['iothub-connection-device-id'] === id);
      same(own.map((event) => [textOf(event), event.application_properties ?? {}]), eventsOf(id));
    }
  };
  const [HOT, COLD, TAKEN] = ['{"t":40}', '{"t":10}', '{"t":-5}'];

  await put('hot --enrich name=$twin.tags.name --condition', "$body.t > 30 AND $twin.tags.site = 'north'");
  await put('south --enrich south=yes --condition', "$twin.tags.site = 'south'");
  await drover('routes put elsewhere --to http://127.0.0.1:9/ --condition', '$body.t < 0');
  await sendAll(HOT, TAKEN, COLD);
  await expect((name) => [[HOT, { name }], [COLD, {}]]);

  await put('rest --fallback --enrich via=fallback');
  await sendAll(COLD);
  await expect(() => [[COLD, { via: 'fallback' }]]);

  await put('rest --fallback --disabled');
  await sendAll(COLD, HOT);
  await expect((name) => [[HOT, { name }]]);

  await put('twins --source twin-changes --enrich kind=twin');
  await registry.updateTwin(ids[0], { tags: { site: 'east' } }, '*');
  const change = await until('a twin change', () => readers.flatMap(({ inbox }) => inbox)[0]);
  const { kind, opType, deviceId } = change.application_properties;
  same([change.message_annotations['iothub-message-source'], kind, opType, deviceId], ['twinChangeEvents', 'twin', 'updateTwin', ids[0]]);
  same(JSON.parse(textOf(change)).tags.site, 'east');
}

run(connect, fiveReaders, epochs, routes);
