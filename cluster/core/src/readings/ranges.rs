//! The ranges of a device type. A value outside its range is no reading, and neither are its results. Rules still see them.
//!
//! The node that receives a message writes the violated ranges into it. So replicas agree, and a changed type does not rewrite
//! history.

use std::collections::BTreeMap;

use super::omissions::{self, Cause, Observer};
use super::samples::Sample;
use super::{find, number};
use crate::document::Value;
use crate::ids::LogTime;
use crate::query::formula::Formulas;
use crate::query::{Path, Segment};

/// The system property: a JSON object with the minimum and the maximum of each name that the message exceeds. No device can set it.
pub const PROPERTY: &str = "drover-out-of-range";
/// The system property with the readings that formulas compute from each of those names.
pub const RESULTS: &str = "drover-out-of-range-results";

type Limits = [Option<f64>; 2];

/// By the names of readings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ranges(BTreeMap<String, (Vec<Segment>, Limits)>);

// Limits come from JSON, so none is NaN.
impl Eq for Ranges {}

impl Ranges {
    /// Each name has its minimum and its maximum. Those without either are left out.
    pub fn new(all: impl IntoIterator<Item = (String, Limits)>) -> Self {
        let limited = all.into_iter().filter(|(_, limits)| limits.iter().any(Option::is_some));
        let parsed = |(name, limits): (String, Limits)| {
            let path = Path::parse(&name).ok()?.segments;
            Some((name, (path, limits)))
        };
        Self(limited.filter_map(parsed).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Says which limit a value exceeds, as in `below the minimum -40`. A text that is a number counts as one.
    pub fn excess(&self, name: &str, value: &Value) -> Option<String> {
        let (_, [minimum, maximum]) = self.0.get(name)?;
        let value = number(value).filter(|_| !matches!(value, Value::Bool(_)))?;
        let below = minimum.filter(|it| value < *it).map(|it| format!("below the minimum {it}"));
        below.or_else(|| {
            maximum.filter(|it| value > *it).map(|it| format!("above the maximum {it}"))
        })
    }

    /// The value of [`PROPERTY`] for a message, and a problem for each name in it. `None`: all values are in range.
    pub fn check(&self, samples: &[Sample]) -> Option<(String, Vec<String>)> {
        let (mut violated, mut problems) = (BTreeMap::new(), Vec::new());
        for (name, (path, limits)) in &self.0 {
            let mut values = samples.iter().filter_map(|sample| find(&sample.values, path));
            if let Some(excess) = values.find_map(|value| self.excess(name, value)) {
                violated.insert(name, limits);
                problems.push(format!("{name} was {excess}: such values are no readings"));
            }
        }
        (!problems.is_empty()).then(|| (serde_json::json!(violated).to_string(), problems))
    }
}

fn violated(property: &str) -> BTreeMap<String, Limits> {
    crate::json::from_str(property).unwrap_or_default()
}

/// The value of [`RESULTS`] that goes with one of [`PROPERTY`]. `None`: no formula reads those names.
pub fn results(property: &str, formulas: &Formulas) -> Option<String> {
    let all = violated(property).into_keys().map(|name| (formulas.results_of(&name), name));
    let all: BTreeMap<_, _> =
        all.filter(|(found, _)| !found.is_empty()).map(|(found, name)| (name, found)).collect();
    (!all.is_empty()).then(|| serde_json::json!(all).to_string())
}

/// Removes the values that [`PROPERTY`] excludes, their [`RESULTS`], and the samples that have no others.
pub fn apply(
    property: &str,
    results: Option<&str>,
    samples: &mut Vec<Sample>,
    observe: Observer<'_>,
) {
    let results: BTreeMap<String, Vec<String>> =
        results.and_then(|it| crate::json::from_str(it).ok()).unwrap_or_default();
    let ranges = Ranges::new(violated(property));
    // A source has more results than any of its results has. It comes first, and so gives them its reason.
    let mut names: Vec<(&str, &[String])> = Vec::new();
    for name in ranges.0.keys() {
        names.push((name.as_str(), results.get(name).map(Vec::as_slice).unwrap_or_default()));
    }
    names.sort_by_key(|(_, results)| std::cmp::Reverse(results.len()));
    for (name, results) in names {
        let cause_of = |_: LogTime, value: &Value| {
            let reason = format!("{name} was {}", ranges.excess(name, value)?);
            Some(Cause { reason, is_correction: false })
        };
        omissions::remove(samples, (name, results), cause_of, observe);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::render_value;
    use crate::readings::samples::{self, Envelope};

    #[test]
    fn only_the_values_outside_their_range_are_removed() {
        let limits = [("t", [Some(-40.0), Some(85.1)]), ("a.h", [None, Some(0.5)])];
        let ranges = Ranges::new(limits.map(|(name, limits)| (name.to_owned(), limits)));
        let body = r#"[{"ts":1,"t":-40},{"ts":2,"t":-127},{"ts":3,"t":"85.2","a":{"h":true}},
            {"ts":4,"t":85.1},{"ts":5,"t":"off"}]"#;
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut all = samples::of(body.as_bytes(), &envelope);
        assert_eq!(ranges.check(&all[..1]), None);
        let (property, problems) = ranges.check(&all).expect("two are outside");
        assert_eq!(problems, ["t was below the minimum -40: such values are no readings"]);
        apply(&property, None, &mut all, &mut |_, _, _| {});
        let left: Vec<_> = all.iter().map(|it| render_value(&it.values)).collect();
        assert_eq!(
            left,
            [r#"{"t":-40}"#, r#"{"a":{"h":true}}"#, r#"{"t":85.1}"#, r#"{"t":"off"}"#]
        );
    }
}
