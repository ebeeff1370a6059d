//! The results of formulas, which a message carries beside its unchanged body (decision 101).

use super::samples::Sample;
use crate::document::Value;
use crate::json::{parse_value, render_value};
use crate::query::formula::Formulas;

/// The system property: a JSON array of the number of samples, the names, and a row of results for each sample. No device can
/// set it.
pub const PROPERTY: &str = "drover-computed";
/// The room for the results of the messages that a device sends in one batch. With the largest message, they fit into a log entry.
/// It also limits the evaluations.
pub const BATCH_BYTES_MAX: usize = 384 * 1024;

/// The value of [`PROPERTY`], or `None` if it would change no sample. Also returns how many samples had no room for their results.
pub fn encode(
    formulas: &Formulas,
    samples: &[Sample],
    room_bytes: &mut usize,
) -> (Option<String>, usize) {
    // Each name has two quotes and a comma.
    let names_bytes: usize = formulas.names().map(|name| name.len() + 3).sum();
    *room_bytes = room_bytes.saturating_sub(names_bytes);
    let (mut rows, mut has_results, mut left) = (String::new(), false, samples.len());
    for sample in samples {
        if rows.len() >= *room_bytes {
            break;
        }
        let results = formulas.of_sample(&sample.values);
        has_results |= results.iter().any(Option::is_some);
        let row = results.into_iter().map(|result| result.unwrap_or(Value::Null));
        rows.push(',');
        rows.push_str(&render_value(&Value::Array(row.collect())));
        left -= 1;
    }
    *room_bytes = room_bytes.saturating_sub(rows.len());
    let is_sent = |name: &str| {
        samples.iter().any(|it| matches!(&it.values, Value::Object(all) if all.contains_key(name)))
    };
    // Without results, it only hides members of the body, and so is about as long as those.
    let names: Vec<_> = formulas.names().filter(|name| has_results || is_sent(name)).collect();
    let rows = if has_results { rows.as_str() } else { "" };
    let property = (!names.is_empty())
        .then(|| format!("[{},{}{rows}]", samples.len(), serde_json::Value::from(names)));
    (property, left)
}

/// Puts the results into the samples of their message. A member of the body with the name of a formula is never a reading.
pub fn add(property: &str, samples: &mut [Sample]) {
    let Ok(Value::Array(parts)) = parse_value(property.as_bytes()) else { return };
    let [Value::Integer(count), Value::Array(names), rows @ ..] = &parts[..] else { return };
    // A time at the very edge of the plausible ones can divide the body differently than before the proposal.
    let rows = if usize::try_from(*count) == Ok(samples.len()) { rows } else { &[] };
    for (place, sample) in samples.iter_mut().enumerate() {
        let Value::Object(values) = &mut sample.values else { continue };
        let row = if let Some(Value::Array(row)) = rows.get(place) { &row[..] } else { &[] };
        for (column, name) in names.iter().filter_map(Value::as_text).enumerate() {
            if let Some(result) = row.get(column).filter(|result| **result != Value::Null) {
                values.insert(name.to_owned(), result.clone());
            } else if values.len() > 1 {
                values.remove(name);
            } else if let Some(only) = values.get_mut(name) {
                // A sample keeps a member, and so its place among the marks of repeats.
                *only = Value::Null;
            }
        }
    }
}
