//! Writes the content of a sensor's usual body as CBOR and as Sparkplug B. Both are written by hand, without allocations.

use drover_core::ids::LogTime;

const NAMES: [&str; 4] = ["temperature", "humidity", "pressure", "battery"];
const ID: &str = "messageId";
/// Data types of Sparkplug.
const FLOAT: u8 = 9;
const STRING: u8 = 12;

/// A map with the members of the JSON body. `time` and `id` have fewer than 256 bytes.
pub(super) fn cbor(out: &mut Vec<u8>, readings: [f32; 4], time: &[u8], id: &[u8]) {
    let text = |out: &mut Vec<u8>, text: &[u8]| {
        match text.len() as u8 {
            short @ ..24 => out.push(0x60 | short),
            long => out.extend([0x78, long]),
        }
        out.extend_from_slice(text);
    };
    out.push(0xa6);
    for (name, value) in NAMES.into_iter().zip(readings) {
        text(out, name.as_bytes());
        out.push(0xfa);
        out.extend(value.to_be_bytes());
    }
    for part in ["time".as_bytes(), time, ID.as_bytes(), id] {
        text(out, part);
    }
}

/// Message `number` of an edge node. The first is its birth, and the others name their metrics by aliases.
pub(super) fn sparkplug(
    out: &mut Vec<u8>,
    number: usize,
    readings: [f32; 4],
    time: LogTime,
    id: &[u8],
) {
    let varint = |out: &mut Vec<u8>, field: u8, value: usize| {
        out.push(field << 3);
        prost::encode_length_delimiter(value, out).expect("a vector grows");
    };
    varint(out, 1, time.get() as usize);
    for (alias, name) in NAMES.into_iter().chain([ID]).enumerate() {
        // A metric has fewer than 128 bytes, so its length is one byte.
        out.extend([0x12, 0]);
        let (start, reading) = (out.len(), readings.get(alias));
        if number == 0 {
            out.extend([0x0a, name.len() as u8]);
            out.extend_from_slice(name.as_bytes());
            varint(out, 4, usize::from(if reading.is_some() { FLOAT } else { STRING }));
        }
        varint(out, 2, alias);
        varint(out, 3, time.get() as usize);
        if let Some(reading) = reading {
            out.push(0x65);
            out.extend(reading.to_le_bytes());
        } else {
            out.extend([0x7a, id.len() as u8]);
            out.extend_from_slice(id);
        }
        out[start - 1] = (out.len() - start) as u8;
    }
    varint(out, 3, number % 256);
}
