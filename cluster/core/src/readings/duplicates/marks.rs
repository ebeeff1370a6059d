//! Applies the marks of a message to its samples.

use std::iter::Peekable;
use std::str::Bytes;
use std::{ptr, slice};

use super::parts;
use crate::document::{Object, Value};
use crate::readings::samples::{Sample, TimeSource};

/// Applies [`PROPERTY`](super::PROPERTY) to the samples of a message, which have their results.
///
/// A sample with repeated and new tags is followed by its [rest](Sample::is_rest).
/// The results of `formulas` do not decide whether a sample has either.
pub fn apply(samples: Vec<Sample>, repeats: &str, formulas: &[Value]) -> Vec<Sample> {
    if repeats.is_empty() {
        return samples;
    }
    let is_sent = |key: &str| formulas.iter().all(|name| name.as_text() != Some(key));
    let mut repeats = repeats.bytes();
    let mut all = Vec::with_capacity(samples.len());
    for mut sample in samples {
        let repeated = repeated(&sample, &mut repeats, is_sent);
        sample.is_duplicate = sample.source != TimeSource::Received && !repeated.is_empty();
        let rest =
            sample.is_duplicate.then(|| without(&sample.values, &mut repeated.iter().peekable()));
        let has_new = |rest: &Value| {
            let Value::Object(members) = rest else { return false };
            members.iter().any(|(key, value)| is_sent(key) && *value != Value::Null)
        };
        let rest = rest.flatten().filter(has_new).map(|values| Sample {
            values,
            is_duplicate: false,
            is_rest: true,
            tags: None,
            ..sample
        });
        all.extend([sample].into_iter().chain(rest));
    }
    all
}

/// The addresses of the parts of a sample that have a mark, in their order. Empty if only results have one.
fn repeated(
    sample: &Sample,
    repeats: &mut Bytes<'_>,
    is_sent: impl Fn(&str) -> bool,
) -> Vec<*const Value> {
    let (mut found, mut has_sent) = (Vec::new(), false);
    for part in parts(sample) {
        if repeats.next().is_some_and(|digit| digit != b'0') {
            found.push(ptr::from_ref(part.value));
            has_sent |= is_sent(part.key);
        }
    }
    if has_sent { found } else { Vec::new() }
}

/// A copy without what is listed.
fn without(value: &Value, listed: &mut Peekable<slice::Iter<'_, *const Value>>) -> Option<Value> {
    if listed.next_if(|it| ptr::eq(**it, value)).is_some() {
        None
    } else if let Value::Object(members) = value {
        let left = members.iter().filter_map(|(key, it)| Some((key.clone(), without(it, listed)?)));
        Some(left.collect::<Object>()).filter(|it| !it.is_empty()).map(Value::Object)
    } else {
        Some(value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LogTime;
    use crate::json::render_value;
    use crate::readings::samples::{self, Envelope};

    fn read(body: &str, has_tags: bool) -> Vec<Sample> {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let all = samples::of(body.as_bytes(), &envelope);
        all.into_iter()
            .map(|sample| Sample { tags: has_tags.then(Box::default), ..sample })
            .collect()
    }

    #[test]
    fn a_sample_with_repeated_and_new_readings_is_followed_by_its_rest() {
        let body = r#"[{"ts":1,"7":[1,2],"b":3,"f":4},{"ts":2,"b":5},{"b":6}]"#;
        for (has_tags, repeats, expected) in [
            (false, "011", r#"ALL -{"b":5} {"b":6}"#),
            (true, "01111", r#"-ALL {"7":[1,2]} -{"b":5} {"b":6}"#),
            (true, "1100", r#"-ALL {"b":5} {"b":6}"#),
            (true, "001", r#"ALL {"b":5} {"b":6}"#),
        ] {
            let all = apply(read(body, has_tags), repeats, &[Value::Text("f".to_owned())]);
            let show = |it: &Sample| "-".repeat(it.is_duplicate.into()) + &render_value(&it.values);
            let shown: Vec<_> = all.iter().map(show).collect();
            let expected = expected.replace("ALL", r#"{"7":[1,2],"b":3,"f":4}"#);
            assert_eq!(shown.join(" "), expected, "{repeats}");
        }
    }
}
