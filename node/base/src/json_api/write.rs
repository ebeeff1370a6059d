//! Writes an encoded response as JSON on one line.
//!
//! The input comes from the node's own services. Each member and item is written with a comma after it, and [`close`]
//! removes the last one.

use std::borrow::Cow;
use std::io::Write as _;
use std::iter;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::json;
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::{Duration, Timestamp};
use serde::Serialize;

use super::schema::{Count, Field, Integer, Method, Shape, Type, UNSPECIFIED};

const MEMORY: &str = "memory does not fail";
/// The years 1 to 9999, which RFC 3339 can express.
const SECONDS_MIN: i64 = -62_135_596_800;
const SECONDS_MAX: i64 = 253_402_300_799;

impl Method {
    /// Appends a response to `out`. Several messages in a row are merged, as protobuf merges them.
    pub fn write_response(&self, encoded: &[u8], out: &mut Vec<u8>) {
        object(self.output.get(), encoded, out);
    }
}

/// One occurrence of a field: a number, or bytes. The default is the default of every type.
#[derive(Clone, Copy, Default)]
struct Wire<'a> {
    number: u64,
    bytes: &'a [u8],
}

pub(super) fn object(shape: &Shape, encoded: &[u8], out: &mut Vec<u8>) {
    // From the first occurrence of each field to the end of its last one.
    let (mut spans, mut rest, mut start) = (vec![(0, 0); shape.fields.len()], encoded, 0);
    while let Some((number, _)) = next(&mut rest) {
        let end = encoded.len() - rest.len();
        if let Ok(index) = shape.fields.binary_search_by_key(&number, |field| field.number) {
            let (first, former_end) = spans[index];
            spans[index] = (if former_end == 0 { start } else { first }, end);
        }
        start = end;
    }
    out.push(b'{');
    for (field, (start, end)) in shape.fields.iter().zip(spans) {
        member(field, occurrences(&encoded[start..end], field), out);
    }
    close(b'}', out);
}

fn member<'a>(field: &Field, occurrences: impl Iterator<Item = Wire<'a>>, out: &mut Vec<u8>) {
    match field.count {
        Count::One | Count::Optional => single(field, occurrences, out),
        Count::List => {
            key(&field.name, out);
            out.push(b'[');
            occurrences.for_each(|wire| items(&field.kind, wire, out));
            close(b']', out);
            out.push(b',');
        }
        Count::Map(pair) => {
            key(&field.name, out);
            out.push(b'{');
            occurrences.for_each(|wire| entry(pair.pair(), wire.bytes, out));
            close(b'}', out);
            out.push(b',');
        }
    }
}

fn single<'a>(field: &Field, occurrences: impl Iterator<Item = Wire<'a>>, out: &mut Vec<u8>) {
    let (mut number, mut bytes) = (None, Cow::Borrowed(&b""[..]));
    for wire in occurrences {
        if number.is_some() && field.shape().is_some() {
            bytes.to_mut().extend_from_slice(wire.bytes);
        } else {
            bytes = Cow::Borrowed(wire.bytes);
        }
        number = Some(wire.number);
    }
    let is_unset = number.is_none() && field.count == Count::Optional;
    if is_unset || (bytes.is_empty() && matches!(field.kind, Type::Document)) {
        return;
    }
    key(&field.name, out);
    value(&field.kind, Wire { number: number.unwrap_or(0), bytes: &bytes }, out);
    if let Some(name) = &field.text_name
        && let Ok(text) = str::from_utf8(&bytes)
    {
        key(name, out);
        plain(text, out);
        out.push(b',');
    }
}

/// One item of a list, or several numbers that are packed.
fn items(kind: &Type, wire: Wire<'_>, out: &mut Vec<u8>) {
    let is_number = matches!(kind, Type::Bool | Type::Integer(_) | Type::Double | Type::Enum(..));
    let mut packed = wire.bytes;
    if !is_number || packed.is_empty() {
        return value(kind, wire, out);
    }
    let read: fn(&mut &[u8]) -> Option<u64> =
        if matches!(kind, Type::Double) { fixed } else { varint };
    while let Some(number) = read(&mut packed) {
        value(kind, Wire { number, bytes: &[] }, out);
    }
}

fn entry((name, content): (&Field, &Field), pair: &[u8], out: &mut Vec<u8>) {
    let name = occurrences(pair, name).last().unwrap_or_default();
    plain(&String::from_utf8_lossy(name.bytes), out);
    out.push(b':');
    match occurrences(pair, content).last() {
        None if content.count == Count::Optional => out.extend_from_slice(b"null,"),
        wire => value(&content.kind, wire.unwrap_or_default(), out),
    }
}

/// Writes a value and a comma.
fn value(kind: &Type, Wire { number, bytes }: Wire<'_>, out: &mut Vec<u8>) {
    match kind {
        Type::Bool => plain(&(number != 0), out),
        Type::Integer(form) => integer(form, number, out),
        // NaN and the infinities become null.
        Type::Double => plain(&f64::from_bits(number), out),
        Type::Document if bytes.is_empty() => out.extend_from_slice(b"null"),
        Type::Document if json::is_json(bytes) => {
            // JSON has line breaks only between tokens. They would end the line of a stream.
            let on_one_line = |byte: &u8| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte };
            out.extend(bytes.iter().map(on_one_line));
        }
        Type::Text | Type::Document => plain(&String::from_utf8_lossy(bytes), out),
        Type::Bytes => write!(out, "\"{}\"", STANDARD.encode(bytes)).expect(MEMORY),
        Type::Time => {
            let mut time = Timestamp::decode(bytes).unwrap_or_default();
            time.seconds = time.seconds.clamp(SECONDS_MIN, SECONDS_MAX);
            write!(out, "\"{time}\"").expect(MEMORY);
        }
        Type::Duration => {
            write!(out, "\"{}\"", Duration::decode(bytes).unwrap_or_default()).expect(MEMORY);
        }
        Type::Enum(_, labels) => {
            let label = labels.get(&(number.cast_signed() as i32));
            plain(label.map_or(UNSPECIFIED, String::as_str), out);
        }
        Type::Message(shape) => object(shape.get(), bytes, out),
    }
    out.push(b',');
}

fn integer(form: &Integer, encoded: u64, out: &mut Vec<u8>) {
    let number: i128 = if form.is_zigzag {
        ((encoded >> 1).cast_signed() ^ -(encoded & 1).cast_signed()).into()
    } else if form.range.contains(&-1) {
        encoded.cast_signed().into()
    } else {
        encoded.into()
    };
    if form.is_quoted {
        plain(&number.to_string(), out);
    } else {
        plain(&number, out);
    }
}

fn plain<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect(MEMORY);
}

/// The names of fields need no escapes.
fn key(name: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

fn close(bracket: u8, out: &mut Vec<u8>) {
    if out.ends_with(b",") {
        out.pop();
    }
    out.push(bracket);
}

fn occurrences<'a>(mut encoded: &'a [u8], field: &Field) -> impl Iterator<Item = Wire<'a>> {
    let wanted = field.number;
    let all = iter::from_fn(move || next(&mut encoded));
    all.filter(move |(number, _)| *number == wanted).map(|(_, wire)| wire)
}

/// The number and the value of the next field.
fn next<'a>(input: &mut &'a [u8]) -> Option<(u32, Wire<'a>)> {
    // An error of the decoder allocates.
    if input.is_empty() {
        return None;
    }
    let (field, wire_type) = decode_key(input).ok()?;
    let wire = match wire_type {
        WireType::Varint => Wire { number: varint(input)?, bytes: &[] },
        WireType::SixtyFourBit => Wire { number: fixed(input)?, bytes: &[] },
        WireType::LengthDelimited => {
            let length = usize::try_from(varint(input)?).ok()?;
            Wire { number: 0, bytes: input.split_off(..length)? }
        }
        WireType::ThirtyTwoBit | WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((field, wire))
}

fn varint(input: &mut &[u8]) -> Option<u64> {
    decode_varint(input).ok()
}

fn fixed(input: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(input.split_off(..8)?.try_into().ok()?))
}
