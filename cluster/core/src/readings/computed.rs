//! The results of formulas, which a message carries beside its unchanged body (decision 101).

use super::samples::{self, Envelope, Sample};
use crate::document::Value;
use crate::ids::LogTime;
use crate::json::{Rendered, flat_members, parse_value};
use crate::query::Datum;
use crate::query::formula::{Formulas, Sent, value_of};

/// The system property: a JSON array of the names and a row of results for each sample. No device can set it.
///
/// If the body may have several samples, the array begins with the time at which it was [`divided`].
pub const PROPERTY: &str = "drover-computed";
/// The room for the results of the messages that a device sends in one batch. With the largest message, they fit into a log entry.
/// It also limits the evaluations.
pub const BATCH_BYTES_MAX: usize = 384 * 1024;
/// The usual length of a few results.
const ROW_BYTES: usize = 96;

/// The value of [`PROPERTY`], or `None` if it would change no sample. Also returns how many samples had no room for their results.
pub fn encode(
    formulas: &Formulas,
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
        return encode_rows(formulas, None, &[Sent::Flat(&members)], room_bytes);
    }
    let all = samples::of(body, envelope);
    let sent: Vec<_> = all.iter().map(|sample| Sent::Parsed(&sample.values)).collect();
    encode_rows(formulas, Some(envelope.received), &sent, room_bytes)
}

fn encode_rows(
    formulas: &Formulas,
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
        for (column, result) in formulas.of_sample(*sample).into_iter().enumerate() {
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
pub fn add(property: &str, samples: &mut [Sample]) {
    let Ok(Value::Array(parts)) = parse_value(property.as_bytes()) else { return };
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
                // A sample keeps a member, and so its place among the marks of repeats.
                *only = Value::Null;
            }
        }
    }
}
