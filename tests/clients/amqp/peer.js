// A connection with rhea, a general AMQP client, for what Azure's SDKs do not send. An operation that the hub refuses throws the hub's error,
// which has a `condition`.
'use strict';

const assert = require('node:assert/strict');
const rhea = require('rhea');
const { HOST, ownerToken, same, token, until } = require('./hub');

/** The message format whose data sections are messages. */
const BATCH = 0x80013700;
/** The AMQP port of each node. */
const PORTS = process.env.AMQPS_PORTS.split(',').map(Number);

const data = (text) => rhea.message.data_section(Buffer.from(text));
const textOf = (message) => message.body.content.toString();
const failure = ({ condition, description, info }) => Object.assign(new Error(description), { condition, info });
const refused = (operation, condition) => assert.rejects(operation, { condition });

class Link {
  constructor(link) {
    this.link = link;
    this.inbox = [];
    const note = ({ message, delivery }) => this.inbox.push({ ...message, delivery });
    link.on('message', note);
    for (const role of ['sender', 'receiver']) {
      link.on(`${role}_open`, () => (this.isAttached = Boolean(link.source?.address && link.target?.address)));
      link.on(`${role}_close`, () => (this.end = link.error ?? {}));
    }
  }

  async attached() {
    await until('an attach', () => this.isAttached || this.end);
    if (!this.isAttached) throw failure(this.end);
    return this;
  }

  /** Waits for the hub's detach, and returns its condition. */
  async ended() {
    return (await until('a detach', () => this.end)).condition;
  }

  /** Waits for the next message. */
  async next() {
    await until('a message', () => this.inbox.length || this.end);
    if (!this.inbox.length) throw failure(this.end);
    return this.inbox.shift();
  }

  /** Sends a message, or a text as its body, and waits until the hub accepts it. */
  async send(message, format) {
    const delivery = this.link.send(typeof message === 'string' ? { body: data(message) } : message, undefined, format);
    await until('an outcome', () => delivery.remote_state || this.end);
    const error = delivery.remote_state ? delivery.remote_state.error : this.end;
    if (error) throw failure(error);
    same(delivery.remote_state.constructor.composite_type, 'accepted');
  }

  async close() {
    this.link.close();
    await this.ended();
  }
}

class Peer {
  links = [];

  /** Connects to a node without SASL, and attaches the links for tokens. */
  static async connect(node = 0, options = {}) {
    const peer = new Peer();
    peer.connection = rhea.create_container().connect({ host: HOST, port: PORTS[node], transport: 'tls', reconnect: false, ...options });
    const end = ({ connection, error }) => peer.links.forEach((link) => (link.end ??= connection.error ?? { description: `disconnected: ${error}` }));
    peer.connection.on('connection_error', end).on('disconnected', end).on('session_error', () => {});
    peer.cbs = await peer.pair('$cbs');
    return peer;
  }

  /** The same with the token of the hub's owner. */
  static async owner(node = 0) {
    const peer = await Peer.connect(node);
    same(await peer.put('', ownerToken()), 200);
    return peer;
  }

  sender(address) {
    return this.attach(this.connection.open_sender({ source: 'test', target: address }));
  }

  receiver(address, options) {
    return this.attach(this.connection.open_receiver({ source: address, target: 'test', autoaccept: false, ...options }));
  }

  attach(link) {
    this.links.push(new Link(link));
    return this.links.at(-1).attached();
  }

  /** The two links of a service. `ask` sends a request and returns the next message. */
  async pair(address) {
    const [requests, responses] = await Promise.all([this.sender(address), this.receiver(address, { autoaccept: true })]);
    return { requests, responses, ask: (message) => requests.send(message).then(() => responses.next()) };
  }

  /** Puts a token for `path` below the hub, and returns the status. */
  async put(path, text = token(path)) {
    const application_properties = { operation: 'put-token', type: 'servicebus.windows.net:sastoken', name: HOST + path };
    const answer = await this.cbs.ask({ message_id: rhea.generate_uuid(), reply_to: 'test', application_properties, body: text });
    return answer.application_properties['status-code'];
  }

  /** Puts a token of the device, and attaches its link for telemetry. */
  async device(id, options) {
    same(await this.put(`/devices/${id}`, token(`/devices/${id}`, options)), 200);
    return this.telemetry(id);
  }

  telemetry(id) {
    return this.sender(`/devices/${id}/messages/events`);
  }

  commands(id, options) {
    return this.receiver(`/devices/${id}/messages/devicebound`, options);
  }

  /** Reads a partition of the Event Hubs endpoint, from its beginning or after an offset. */
  reader(partition, { group = '$Default', after = -1, epoch } = {}) {
    const address = `events/ConsumerGroups/${group}/Partitions/${partition}`;
    const selector = rhea.types.wrap_described(`amqp.annotation.x-opt-offset > '${after}'`, 0x468c00000004);
    const properties = epoch === undefined ? {} : { 'com.microsoft:epoch': rhea.types.wrap_long(epoch) };
    return this.receiver(address, { source: { address, filter: { 'apache.org:selector-filter:string': selector } }, properties, autoaccept: true });
  }
}

module.exports = { BATCH, PORTS, Peer, data, refused, textOf };
