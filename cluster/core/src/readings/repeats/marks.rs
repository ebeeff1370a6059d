//! Applies the marks of a message to its samples, and finds the marks for what was imported.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Bytes;
use std::{ptr, slice};

use super::{Part, parts};
use crate::document::{Object, Value};
use crate::ids::LogTime;
use crate::readings::import::{fingerprint, name_hash};
use crate::readings::samples::{Sample, TimeSource};

/// For a time and a [`name_hash`]: the [`fingerprint`] of the imported value.
pub type Imported = BTreeMap<(LogTime, u64), u64>;

/// For each reading of a sample with its results: whether an import has it. `sent` lacks those results.
pub fn imported_readings(sent: &Sample, full: &Sample, imported: &Imported) -> Vec<bool> {
    let compare = |part: &Part<'_>, time| {
        let mut are_equal = Vec::new();
        part.visit(|name, value| {
            let stored = imported.get(&(time, name_hash(name)));
            are_equal.push(stored.map(|it| *it == fingerprint(value)));
        });
        are_equal
    };
    let mut found = Vec::new();
    let compared = if sent.tags.is_some() { full } else { sent };
    for (part, with_results) in parts(compared).iter().zip(parts(full)) {
        // With `"channel": 2` in place of `"channel": 1`, an equal `litres` is another reading.
        let agrees = |time: &LogTime| !compare(part, *time).contains(&Some(false));
        // So a local time that occurs twice is a copy from the other pass only if its own pass is taken.
        let time = [sent.time].into_iter().chain(sent.detail.alternative).find(agrees);
        let are_equal = compare(&with_results, time.unwrap_or(sent.time));
        found.extend(are_equal.into_iter().map(|it| time.is_some() && it == Some(true)));
    }
    found
}

/// Applies [`PROPERTY`](super::PROPERTY) and [`IMPORTED`](super::IMPORTED) to the samples of a message, which have their results.
///
/// A sample with repeated and new readings is followed by its [rest](Sample::is_rest).
/// The results of `formulas` do not decide whether a sample has either.
pub fn apply(
    samples: Vec<Sample>,
    repeats: &str,
    imported: &str,
    formulas: &[Value],
) -> Vec<Sample> {
    if repeats.is_empty() && imported.is_empty() {
        return samples;
    }
    let is_sent = |key: &str| formulas.iter().all(|name| name.as_text() != Some(key));
    let (mut repeats, mut imported) = (repeats.bytes(), imported.split(','));
    let mut all = Vec::with_capacity(samples.len());
    for mut sample in samples {
        let repeated =
            repeated(&sample, &mut repeats, imported.next().unwrap_or_default(), is_sent);
        sample.is_repeat = sample.source != TimeSource::Received && !repeated.is_empty();
        let rest =
            sample.is_repeat.then(|| without(&sample.values, &mut repeated.iter().peekable()));
        let has_new = |rest: &Value| {
            let Value::Object(members) = rest else { return false };
            members.iter().any(|(key, value)| is_sent(key) && *value != Value::Null)
        };
        let rest = rest.flatten().filter(has_new).map(|values| Sample {
            values,
            is_repeat: false,
            is_rest: true,
            tags: None,
            ..sample
        });
        all.extend([sample].into_iter().chain(rest));
    }
    all
}

/// The addresses of the parts and readings of a sample that have a mark, in their order. Empty if only results have one.
fn repeated(
    sample: &Sample,
    repeats: &mut Bytes<'_>,
    imported: &str,
    is_sent: impl Fn(&str) -> bool,
) -> Vec<*const Value> {
    let is_set = |digit: Option<u8>| digit.is_some_and(|it| it != b'0');
    let (mut found, mut has_sent, mut imported) = (Vec::new(), false, imported.bytes());
    for part in parts(sample) {
        let (is_repeat, before) = (is_set(repeats.next()), found.len());
        found.extend(is_repeat.then_some(ptr::from_ref(part.value)));
        if imported.len() > 0 {
            part.visit(|_, value| {
                let is_listed = is_set(imported.next()) && !is_repeat;
                found.extend(is_listed.then_some(ptr::from_ref(value)));
            });
        }
        has_sent = has_sent || found.len() > before && is_sent(part.key);
    }
    if has_sent { found } else { Vec::new() }
}

/// A copy without what is listed. An element of an array becomes null, so that no other is renamed.
fn without(value: &Value, listed: &mut Peekable<slice::Iter<'_, *const Value>>) -> Option<Value> {
    if listed.next_if(|it| ptr::eq(**it, value)).is_some() {
        None
    } else if let Value::Object(members) = value {
        let left = members.iter().filter_map(|(key, it)| Some((key.clone(), without(it, listed)?)));
        Some(left.collect::<Object>()).filter(|it| !it.is_empty()).map(Value::Object)
    } else if let Value::Array(items) = value {
        let left: Vec<_> =
            items.iter().map(|it| without(it, listed).unwrap_or(Value::Null)).collect();
        left.iter().any(|it| *it != Value::Null).then_some(Value::Array(left))
    } else {
        Some(value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        for (has_tags, repeats, imported, expected) in [
            (false, "011", "", r#"ALL -{"b":5} {"b":6}"#),
            (false, "", "01,1", r#"-ALL {"7":[1,null],"b":3,"f":4} -{"b":5} {"b":6}"#),
            (false, "1", "001,1", r#"-ALL -{"b":5} {"b":6}"#),
            (true, "01111", "", r#"-ALL {"7":[1,2]} -{"b":5} {"b":6}"#),
            (true, "2000", "001", r#"-ALL {"b":5} {"b":6}"#),
            (true, "001", "", r#"ALL {"b":5} {"b":6}"#),
        ] {
            let all =
                apply(read(body, has_tags), repeats, imported, &[Value::Text("f".to_owned())]);
            let show = |it: &Sample| "-".repeat(it.is_repeat.into()) + &render_value(&it.values);
            let shown: Vec<_> = all.iter().map(show).collect();
            let expected = expected.replace("ALL", r#"{"7":[1,2],"b":3,"f":4}"#);
            assert_eq!(shown.join(" "), expected, "{repeats} {imported}");
        }
    }

    #[test]
    fn an_imported_reading_is_found_unless_its_sample_differs_in_another() {
        let reading = |second: u64, name, value| {
            ((LogTime::new(second * 1_000), name_hash(name)), fingerprint(&Value::Integer(value)))
        };
        let imported = [
            reading(1, "a", 1),
            reading(1, "b", 2),
            reading(1, "c.x", 1),
            reading(1, "c.y", 2),
            reading(2, "a", 3),
        ]
        .into();
        for (body, has_tags, alternative, expected) in [
            (r#"{"ts":1,"a":1,"c":1}"#, false, None, [true, false]),
            (r#"{"ts":1,"a":1,"b":1}"#, false, None, [false, false]),
            (r#"{"ts":1,"a":1,"b":1}"#, true, None, [true, false]),
            (r#"{"ts":1,"c":{"x":1,"y":1}}"#, true, None, [false, false]),
            (r#"{"ts":2,"a":1,"b":2}"#, false, Some(1_000), [true, true]),
            (r#"{"ts":3,"a":1,"b":2}"#, false, Some(1_000), [false, false]),
        ] {
            let mut sample = read(body, has_tags).remove(0);
            sample.detail.alternative = alternative.map(LogTime::new);
            assert_eq!(
                imported_readings(&sample, &sample, &imported),
                expected,
                "{body} {has_tags}"
            );
        }
    }
}
