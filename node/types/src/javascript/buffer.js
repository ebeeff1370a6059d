// The part of Node's Buffer that codecs use.
(function () {
  const DIGITS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
  const codes = (text) => Array.from(text, (character) => character.charCodeAt(0));
  const regroup = (values, from, to) => values.map((value) => value.toString(2).padStart(from, '0')).join('').match(new RegExp(`.{1,${to}}`, 'g')) ?? [];
  const latin1 = (bytes) => bytes.map((byte) => String.fromCharCode(byte)).join('');

  function encode(text, encoding = 'utf8') {
    if (encoding === 'hex') return (text.match(/^(?:[0-9a-f]{2})*/i)[0].match(/../g) ?? []).map((pair) => parseInt(pair, 16));
    if (encoding.startsWith('base64')) {
      const digits = Array.from(text.replaceAll('-', '+').replaceAll('_', '/'), (digit) => DIGITS.indexOf(digit));
      return regroup(digits.filter((digit) => digit >= 0), 6, 8).filter((bits) => bits.length === 8).map((bits) => parseInt(bits, 2));
    }
    return codes(/^utf-?8$/i.test(encoding) ? unescape(encodeURIComponent(text)) : text);
  }

  function decode(bytes, encoding = 'utf8') {
    if (encoding === 'hex') return bytes.map((byte) => byte.toString(16).padStart(2, '0')).join('');
    if (encoding === 'base64') {
      const text = regroup(bytes, 8, 6).map((bits) => DIGITS[parseInt(bits.padEnd(6, '0'), 2)]).join('');
      return text.padEnd(Math.ceil(text.length / 4) * 4, '=');
    }
    if (!/^utf-?8$/i.test(encoding)) return latin1(encoding === 'ascii' ? bytes.map((byte) => byte & 127) : bytes);
    try {
      return decodeURIComponent(escape(latin1(bytes)));
    } catch {
      return latin1(bytes.map((byte) => (byte < 128 ? byte : 0xfffd)));
    }
  }

  class Bytes extends Uint8Array {
    slice(start, end) { return this.subarray(start, end); }
    toString(encoding, start, end) { return decode(Array.from(this.subarray(start, end)), encoding); }
    toJSON() { return Array.from(this); }
    equals(other) { return this.length === other.length && this.every((byte, index) => byte === other[index]); }
    copy(target, at = 0, start = 0, end = this.length) {
      const part = this.subarray(start, Math.min(end, start + target.length - at));
      target.set(part, at);
      return part.length;
    }
    write(text, ...rest) {
      const encoding = typeof rest.at(-1) === 'string' ? rest.pop() : undefined;
      return from(text, encoding).copy(this, rest[0], 0, rest[1]);
    }
  }

  const view = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const define = (name, method) => (Bytes.prototype[name] = Bytes.prototype[name.replace('UInt', 'Uint')] = method);
  const SIZES = { Int8: 1, UInt8: 1, Int16: 2, UInt16: 2, Int32: 4, UInt32: 4, BigInt64: 8, BigUInt64: 8, Float: 4, Double: 8 };
  for (const [name, size] of Object.entries(SIZES)) {
    const kind = { Float: 'Float32', Double: 'Float64' }[name] ?? name.replace('UInt', 'Uint');
    for (const order of size === 1 ? [''] : ['BE', 'LE']) {
      define(`read${name}${order}`, function (at = 0) { return view(this)[`get${kind}`](at, order === 'LE'); });
      define(`write${name}${order}`, function (value, at = 0) { view(this)[`set${kind}`](at, value, order === 'LE'); return at + size; });
    }
  }
  for (const order of ['BE', 'LE']) {
    const places = (at, size) => Array.from({ length: size }, (_, index) => (order === 'BE' ? at + index : at + size - 1 - index));
    const read = (bytes, at, size) => places(at, size).reduce((sum, place) => sum * 256 + view(bytes).getUint8(place), 0);
    function write(value, at, size) {
      places(at, size).forEach((place, index) => view(this).setUint8(place, Math.floor(value / 256 ** (size - 1 - index))));
      return at + size;
    }
    define(`readUInt${order}`, function (at, size) { return read(this, at, size); });
    define(`readInt${order}`, function (at, size) { return Number(BigInt.asIntN(8 * size, BigInt(read(this, at, size)))); });
    define(`writeUInt${order}`, write);
    define(`writeInt${order}`, write);
  }

  function from(value, encoding, length) {
    if (value instanceof ArrayBuffer) return new Bytes(value, encoding, length);
    return new Bytes(typeof value === 'string' ? encode(value, encoding) : value);
  }
  function Buffer(value, encoding) { return from(value, encoding); }
  Buffer.prototype = Bytes.prototype;
  globalThis.Buffer = Object.assign(Buffer, {
    from,
    alloc: (size, fill = 0) => new Bytes(size).fill(fill),
    allocUnsafe: (size) => new Bytes(size),
    concat: (parts, length) => new Bytes(parts.flatMap((part) => Array.from(part))).subarray(0, length),
    isBuffer: (value) => value instanceof Bytes,
    byteLength: (value, encoding) => from(value, encoding).length,
  });
})();
