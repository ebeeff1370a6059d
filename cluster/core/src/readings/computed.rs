//! The results of formulas, which a message carries beside its unchanged body (decision 101).

use super::samples::{self, Envelope, Sample};
use crate::document::Value;
use crate::ids::LogTime;
use crate::json::{Rendered, flat_members, parse_value};
use crate::query::Datum;
use crate::query::formula::{Formulas, Sent, TagValues, value_of};

/// The system property: a JSON array of the names and a row of results for each sample. No device can set it.
///
/// If the body may have several samples, the array begins with the time at which it was [`divided`].
pub const PROPERTY: &str = "drover-computed";
/// The room for the results of the messages that a device sends in one batch. With the largest message, they fit into a log entry.
/// It also limits the evaluations.
pub const BATCH_BYTES_MAX: usize = 384 * 1024;
/// The usual length of a few results.
const ROW_BYTES: usize = 96;
/// The bytes that [`pack`] writes for the punctuation around names. UTF-8 has none of them.
const PUNCTUATION: [(u8, &[u8]); 3] = [(0xfc, b"[[\""), (0xfd, b"\",\""), (0xfe, b"\"],[")];
/// This byte begins a run of [`SYMBOLS`], two in a byte. The half byte [`RUN_END`] ends the run.
const RUN: u8 = 0xff;
const RUN_END: u8 = 0xf;
/// Packing a shorter run would save nothing.
const RUN_SYMBOLS_MIN: usize = 5;
const SYMBOLS: &[u8] = b"0123456789,-.[]";

/// The value of [`PROPERTY`], or `None` if it would change no sample. Also returns how many samples had no room for their results.
pub fn encode(
    formulas: &Formulas,
    tags: &TagValues,
    body: &[u8],
    envelope: &Envelope<'_>,
    room_bytes: &mut usize,
) -> (Option<String>, usize) {
    // Most bodies are one flat object. That is one sample at any time, so it needs neither its time nor a tree of values.
    let is_plain = envelope.layout.or(envelope.component).or(envelope.name_levels).is_none();
    if is_plain
        && !formulas.reads_time()
        && let Some(members) = flat_members(body)
    {
        return encode_rows(formulas, tags, None, &[Sent::Flat(&members)], room_bytes);
    }
    let all = samples::of(body, envelope);
    let sent: Vec<_> = all.iter().map(|sample| Sent::Parsed(&sample.values)).collect();
    encode_rows(formulas, tags, Some(envelope.received), &sent, room_bytes)
}

fn encode_rows(
    formulas: &Formulas,
    tags: &TagValues,
    divided: Option<LogTime>,
    samples: &[Sent<'_>],
    room_bytes: &mut usize,
) -> (Option<String>, usize) {
    let names = formulas.names_json().as_bytes();
    let mut text = Vec::with_capacity(names.len() + ROW_BYTES);
    text.push(b'[');
    if let Some(time) = divided {
        put(&mut text, &time.get());
        text.push(b',');
    }
    text.extend_from_slice(names);
    let (mut has_results, mut left) = (false, samples.len());
    for sample in samples {
        if text.len() >= *room_bytes {
            break;
        }
        text.extend_from_slice(b",[");
        for (column, result) in formulas.of_sample(*sample, tags).into_iter().enumerate() {
            if column > 0 {
                text.push(b',');
            }
            has_results |= result != Datum::Undefined;
            put_result(&mut text, result);
        }
        text.push(b']');
        left -= 1;
    }
    text.push(b']');
    *room_bytes = room_bytes.saturating_sub(text.len());
    if has_results {
        return (Some(String::from_utf8(text).expect("JSON is UTF-8")), left);
    }
    // Without results, it only hides members of the body, and so is about as long as those.
    let is_sent = |name: &&str| samples.iter().any(|sample| sample.has(name));
    let hidden: Vec<_> = formulas.names().filter(is_sent).collect();
    ((!hidden.is_empty()).then(|| serde_json::json!([hidden]).to_string()), left)
}

fn put_result(text: &mut Vec<u8>, result: Datum<'_>) {
    // For these numbers `serde_json` has the notation of `shortest`, and is several times as fast.
    if let Datum::Number(number) = result
        && number.fract() != 0.0
        && number.abs() >= 1e-4
    {
        put(text, &number);
    } else {
        put(text, &Rendered(&value_of(result).unwrap_or(Value::Null)));
    }
}

fn put(text: &mut Vec<u8>, value: &impl serde::Serialize) {
    serde_json::to_writer(text, value).expect("a vector takes everything");
}

/// The value for [`Envelope::divided`].
pub fn divided(property: &str) -> Option<LogTime> {
    let (first, _) = property.strip_prefix('[')?.split_once(',')?;
    first.parse().ok().map(LogTime::new)
}

/// Puts the results into the samples of their message. A member of the body with the name of a formula is never a reading.
///
/// Returns the names of the formulas.
pub fn add(property: &str, samples: &mut [Sample]) -> Vec<Value> {
    let Ok(Value::Array(parts)) = parse_value(property.as_bytes()) else { return Vec::new() };
    let mut lists = parts
        .into_iter()
        .filter_map(|part| if let Value::Array(items) = part { Some(items) } else { None });
    let names = lists.next().unwrap_or_default();
    for sample in samples {
        let mut row = lists.next().unwrap_or_default().into_iter();
        let Value::Object(values) = &mut sample.values else { continue };
        for name in names.iter().filter_map(Value::as_text) {
            if let Some(result) = row.next().filter(|result| *result != Value::Null) {
                values.insert(name.to_owned(), result);
            } else if values.len() > 1 {
                values.remove(name);
            } else if let Some(only) = values.get_mut(name) {
                // A sample keeps a member, and so its place among the marks of duplicates.
                *only = Value::Null;
            }
        }
    }
    names
}

/// The stored form of [`PROPERTY`]. It is never longer than the text, and [`unpack`] restores any text exactly.
pub fn pack(property: &str) -> Vec<u8> {
    let (mut packed, mut rest) = (Vec::with_capacity(property.len()), property.as_bytes());
    while let Some(&first) = rest.first() {
        let length = rest.iter().copied().map_while(half_byte).count();
        if length >= RUN_SYMBOLS_MIN {
            let (run, after) = rest.split_at(length);
            let half = |at: usize| run.get(at).copied().and_then(half_byte).unwrap_or(RUN_END);
            packed.push(RUN);
            packed.extend((0..=length / 2).map(|at| (half(2 * at) << 4) | half(2 * at + 1)));
            rest = after;
        } else {
            let found = PUNCTUATION.iter().find(|(_, text)| rest.starts_with(text));
            let (byte, taken) = found.map_or((first, 1), |(code, text)| (*code, text.len()));
            packed.push(byte);
            rest = &rest[taken..];
        }
    }
    packed
}

/// The place of a byte in [`SYMBOLS`].
fn half_byte(byte: u8) -> Option<u8> {
    match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b','..=b'.' => Some(byte - b',' + 10),
        b'[' => Some(13),
        b']' => Some(14),
        _ => None,
    }
}

/// An upper bound of the commas that [`pack`] has put into runs.
pub fn packed_commas(packed: &[u8]) -> usize {
    let halves = packed.iter().copied().flat_map(|pair| [pair >> 4_u8, pair & 0xf]);
    halves.filter(|half| Some(*half) == half_byte(b',')).count()
}

/// `None`: the bytes are not from [`pack`].
pub fn unpack(packed: &[u8]) -> Option<String> {
    let (mut property, mut bytes) =
        (Vec::<u8>::with_capacity(2 * packed.len()), packed.iter().copied());
    while let Some(byte) = bytes.next() {
        if byte == RUN {
            let halves = bytes.by_ref().flat_map(|pair| [pair >> 4_u8, pair & 0xf]);
            property.extend(halves.map_while(|half| SYMBOLS.get(usize::from(half)).copied()));
        } else if let Some((_, text)) = PUNCTUATION.iter().find(|(code, _)| *code == byte) {
            property.extend_from_slice(text);
        } else {
            property.push(byte);
        }
    }
    String::from_utf8(property).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::query::formula::Written;

    proptest! {
        #[test]
        fn packing_loses_nothing_and_adds_nothing(
            text in r#"([-0-9,.\[\]]{1,9}|\[\["|","|"\],\[|.){0,12}"#,
        ) {
            let packed = pack(&text);
            prop_assert!(packed.len() <= text.len());
            let plain = packed.split(|byte| *byte == b',' || *byte >= 0xfc).count();
            prop_assert!(plain + packed_commas(&packed) > text.matches(',').count());
            prop_assert_eq!(unpack(&packed), Some(text));
        }
    }

    #[test]
    fn results_have_their_shortest_notation_and_take_room_from_their_batch() {
        let written = Written { name: "a".to_owned(), text: "x".to_owned(), at_least: None };
        let formulas = Formulas::parse(vec![written], false).expect("it is valid");
        for (sent, result) in [("2.0", "2"), ("0.00010", "0.0001"), ("0.00001", "1e-5")] {
            let (body, mut room_bytes) = (format!(r#"{{"x":{sent}}}"#), BATCH_BYTES_MAX);
            let found =
                encode(&formulas, &[], body.as_bytes(), &Envelope::default(), &mut room_bytes);
            let expected = format!(r#"[["a"],[{result}]]"#);
            assert_eq!(room_bytes, 393_216 - expected.len());
            assert_eq!(found, (Some(expected), 0));
        }
    }

    #[test]
    fn the_stored_form_has_two_symbols_in_a_byte() {
        let packed = pack(r#"[["a","b"],[0.5,-12],[3]]"#);
        assert_eq!(packed, b"\xfca\xfdb\xfe\xff\x0c\x5a\xb1\x2e\xad\x3e\xef");
        assert_eq!(packed_commas(&packed), 2);
    }
}
