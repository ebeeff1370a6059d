//! The column `samples`: the readings of a message, with the names and times that the hub's own charts give them.
//!
//! A query could not derive them from the body. They depend on the device's type, on its clock, and on what it has sent before.

use std::ops::ControlFlow;

use drover_core::document::{Object, Value};
use drover_core::documents::{iso_time, members, text};
use drover_core::json::render_value;
use drover_core::readings::samples::Sample;
use drover_core::readings::{is_double, number, shortest, visit};

/// Each reading repeats the names of the objects around it, so a hostile body could grow a hundredfold.
const BYTES_MAX: usize = 1024 * 1024;
/// The JSON of a sample without its readings, and the punctuation of a reading.
const SAMPLE_BYTES: usize = 54;
const READING_BYTES: usize = 4;

/// `[{"readings": {NAME: VALUE}, "time": TIME}]`, or `None` if that exceeds [`BYTES_MAX`].
pub(super) fn json(samples: &[Sample]) -> Option<String> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for sample in samples {
        let mut readings = Object::new();
        bytes += SAMPLE_BYTES;
        visit(&sample.values, &mut |name, value| {
            let value = storable(value);
            bytes += name.len() + render_value(&value).len() + READING_BYTES;
            readings.insert(without_zeros(name), value);
            if bytes > BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if bytes > BYTES_MAX {
            return None;
        }
        let (time, readings) = (text(iso_time(sample.time)), Value::Object(readings));
        all.push(Value::Object(members([("time", time), ("readings", readings)])));
    }
    Some(render_value(&Value::Array(all)))
}

/// `jsonb` refuses U+0000 and huge exponents. One such reading must not cost a message its row.
fn storable(value: &Value) -> Value {
    match value.as_text() {
        Some(said) => text(without_zeros(said)),
        None if is_double(value) => number(value).map_or(Value::Null, shortest),
        None => value.clone(),
    }
}

/// PostgreSQL has no U+0000 in texts.
pub(super) fn without_zeros(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use drover_core::ids::LogTime;
    use drover_core::readings::samples::{Envelope, of};

    use super::*;

    fn column(body: &str) -> Option<String> {
        let envelope =
            Envelope { received: LogTime::new(1_800_000_000_000), ..Envelope::default() };
        json(&of(body.as_bytes(), &envelope))
    }

    #[test]
    fn readings_have_their_names_and_times_and_only_values_that_postgresql_takes() {
        let body = r#"[{"ts": 1799999940, "air": {"t": 21.7}}, {"a": "x\u0000", "b": 1e-99999}]"#;
        let expected = concat!(
            r#"[{"readings":{"air.t":21.7},"time":"2027-01-15T07:59:00.0000000Z"},"#,
            "{\"readings\":{\"a\":\"x\u{fffd}\",\"b\":0},",
            r#""time":"2027-01-15T08:00:00.0000000Z"}]"#,
        );
        assert_eq!(column(body).as_deref(), Some(expected));
        assert_eq!(column("no JSON").as_deref(), Some("[]"));
    }

    #[test]
    fn a_small_body_with_long_names_gives_no_huge_column() {
        let row = format!("[{}]", ["0"; 100].join(","));
        let body = format!(r#"{{"{}": [{}]}}"#, "x".repeat(200), vec![row; 100].join(","));
        assert_eq!(column(&body), None);
    }
}
