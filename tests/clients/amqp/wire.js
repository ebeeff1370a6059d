// A connection that writes any frame or any bytes, and obeys no limit. rhea encodes and decodes the frames.
'use strict';

const tls = require('node:tls');
const { types } = require('rhea');
const frames = require('rhea/lib/frames');
const { HOST, ownerToken, until } = require('./hub');

const [SASL_HEADER, HEADER] = [3, 0].map((protocol) => Buffer.from([...Buffer.from('AMQP'), protocol, 1, 0, 0]));
const MAX = 2 ** 32 - 1;
/** Frames of a flood in one write. Between the writes, the script's other clients get their turn. */
const BURST = 100;
const CLOSE = 0x18;

const frame = (name, fields, payload, channel = 0) => frames.write_frame(frames.amqp_frame(channel, frames[name](fields), payload));
const terminus = (code, address) => types.wrap_described([address], code);
const OPEN = frame('open', { container_id: 'test' });
const begin = (channel) => frame('begin', { next_outgoing_id: 0, incoming_window: MAX, outgoing_window: MAX }, undefined, channel);

/** A frame with these bytes as its body, which claims to have `size` bytes. */
function rawFrame(hex, size = 8 + hex.length / 2) {
  return Buffer.from(`${size.toString(16).padStart(8, '0')}02000000${hex}`, 'hex');
}

function attach(handle, address, { isReceiver = false } = {}) {
  const [source, target] = [terminus(0x28, address), terminus(0x29, address)];
  return frame('attach', { name: `link-${handle}`, handle, role: isReceiver, source, target, initial_delivery_count: 0 });
}

/** A part of the link's first message. More parts are announced, unless `fields` says otherwise. */
function transfer(handle, payload, fields) {
  return frame('transfer', { handle, delivery_id: handle, delivery_tag: Buffer.from('t'), message_format: 0, more: true, ...fields }, payload);
}

class Wire {
  constructor(...first) {
    this.received = [];
    this.socket = tls.connect({ host: HOST, port: 5671 }).on('error', () => {}).on('close', () => (this.isClosed = true));
    let rest = Buffer.alloc(0);
    this.socket.on('data', (bytes) => {
      rest = Buffer.concat([rest, bytes]);
      while (rest.length >= 8) {
        const isHeader = rest.toString('latin1', 0, 4) === 'AMQP';
        const size = isHeader ? 8 : rest.readUInt32BE();
        if (rest.length < size) break;
        if (size > 8) this.received.push(frames.read_frame(rest.subarray(0, size)).performative);
        rest = rest.subarray(size);
      }
    });
    this.socket.write(Buffer.concat(first));
  }

  /** A session without a credential. */
  static stranger(...more) {
    return new Wire(HEADER, OPEN, begin(0), ...more);
  }

  /** A session of the hub's owner, with these links attached. */
  static async owner(...attaches) {
    const login = frames.sasl_init({ mechanism: 'PLAIN', initial_response: Buffer.from(`\0iothubowner@sas.root.${HOST}\0${ownerToken()}`) });
    const wire = new Wire(SASL_HEADER, frames.write_frame(frames.sasl_frame(login)));
    await until('the outcome of SASL', () => wire.all('sasl_outcome').length);
    wire.socket.write(Buffer.concat([HEADER, OPEN, begin(0), ...attaches]));
    await until('the links', () => wire.all('begin').length && wire.all('attach').length === attaches.length);
    return wire;
  }

  /** Sends heartbeats, so that the hub needs another reason than silence to close it. */
  keepAlive() {
    setInterval(() => this.socket.write(rawFrame('')), 200).unref();
    return this;
  }

  all(name) {
    return this.received.filter(({ constructor }) => constructor.descriptor.symbolic === `amqp:${name}:list`);
  }

  /** Writes `count` frames as fast as the hub takes them, or until it closes the connection. */
  async flood(count, frameOf) {
    for (let first = 0; first < count && !this.isClosed && this.received.at(-1)?.constructor.descriptor.numeric !== CLOSE; first += BURST) {
      const burst = Buffer.concat(Array.from({ length: BURST }, (_, index) => frameOf(first + index)));
      await new Promise((resolve) => this.socket.write(burst, () => setImmediate(resolve)));
    }
  }

  /** Waits for the first frame with an error, and returns the frame's name and the condition. */
  async error() {
    const errorOf = (performative) => performative.error ?? performative.state?.value?.[0]?.value?.[0];
    await until('an error', () => this.received.some(errorOf) || this.isClosed);
    const performative = this.received.find(errorOf);
    const error = performative && errorOf(performative);
    return error && `${performative.constructor.descriptor.symbolic.split(':')[1]} ${error.condition ?? error.value}`;
  }
}

module.exports = { HEADER, MAX, OPEN, Wire, attach, begin, frame, rawFrame, transfer };
