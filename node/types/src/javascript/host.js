// Prepares the globals for one call of a codec, and returns the function that makes the call once the codec is loaded.
(function (text) {
  const { call, now, input } = JSON.parse(text);
  const { stringify } = JSON;
  const nothing = () => {};
  globalThis.module = { exports: {} };
  globalThis.exports = module.exports;
  globalThis.console = { log: nothing, debug: nothing, info: nothing, warn: nothing, error: nothing };

  // The same message gives the same result: the clock stands still, and random numbers have a fixed seed.
  globalThis.Date = new Proxy(Date, {
    construct: (Real, given, target) => Reflect.construct(Real, given.length ? given : [now], target),
    apply: (Real) => new Real(now).toString(),
  });
  Date.now = () => now;
  delete globalThis.performance;
  let seed = (now % 2147483646) + 1;
  Math.random = () => (seed = (seed * 48271) % 2147483647) / 2147483647;

  const find = (name) => {
    const global = (0, eval)(`typeof ${name} === 'function' ? ${name} : null`);
    const places = [{ [name]: global }, globalThis.module?.exports, globalThis.exports, (0, eval)(`typeof driver === 'undefined' ? null : driver`)];
    const place = places.flatMap((it) => [it, it?.driver]).find((it) => typeof it?.[name] === 'function');
    return place?.[name].bind(global ? globalThis : place);
  };
  const plain = (_, value) => (typeof value === 'bigint' ? Number(value) : value instanceof Uint8Array ? Array.from(value) : value);

  return () => {
    if (!call) {
      if (!find('decodeUplink') && !find('encodeDownlink')) throw 'the codec has neither decodeUplink nor encodeDownlink';
      return '{}';
    }
    const wanted = find(call);
    if (!wanted) throw `the codec has no function ${call}`;
    if (input.bytes) input.recvTime = new Date(now);
    const output = wanted(input);
    if (typeof output !== 'object' || output === null) throw `${call} returned no object`;
    const errors = [output.errors ?? []].flat().map((it) => (typeof it === 'object' && !(it instanceof Error) ? stringify(it) : String(it)));
    const bytes = call === 'encodeDownlink' && output.bytes ? Array.from(output.bytes, (byte) => byte & 255) : undefined;
    return stringify({ data: output.data, bytes, port: output.fPort == null ? undefined : Number(output.fPort), errors }, plain);
  };
})
