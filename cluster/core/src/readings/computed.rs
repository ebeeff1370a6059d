//! The results of formulas, which a message carries beside its unchanged body (decision 101).

use super::samples::Sample;
use crate::document::Value;
use crate::json::{parse_value, render_value};
use crate::query::formula::Formulas;

/// The system property: a JSON array of the number of samples, the names, and a row of results for each sample. No device can
/// set it.
pub const PROPERTY: &str = "drover-computed";
/// Samples get no more results once the rows are this long. That also limits the evaluations for one message.
const ROWS_BYTES_MAX: usize = 128 * 1024;

/// The value of [`PROPERTY`]. `None`: it would change no sample.
pub fn encode(formulas: &Formulas, samples: &[Sample]) -> Option<String> {
    let (mut rows, mut has_results) = (String::new(), false);
    for sample in samples {
        if rows.len() >= ROWS_BYTES_MAX {
            break;
        }
        let results = formulas.of_sample(&sample.values);
        has_results |= results.iter().any(Option::is_some);
        let row = results.into_iter().map(|result| result.unwrap_or(Value::Null));
        rows.push(',');
        rows.push_str(&render_value(&Value::Array(row.collect())));
    }
    let has_such_name = |sample: &Sample| {
        let Value::Object(values) = &sample.values else { return false };
        formulas.names().any(|name| values.contains_key(name))
    };
    (has_results || samples.iter().any(has_such_name)).then(|| {
        let names: serde_json::Value = formulas.names().collect();
        format!("[{},{names}{rows}]", samples.len())
    })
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
