//! Checks a sum that an asset computes: each time has at most one result, which the samples of its members allow, and no gap stays.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use super::Violation;

#[derive(Debug, Clone, Default, Serialize)]
pub struct Assets {
    pub results: u64,
    pub violations: Vec<Violation>,
}

impl fmt::Display for Assets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "assets     {} sums were compared with their members", self.results)
    }
}

/// A sample of a member, or a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Point {
    pub time_ms: u64,
    pub received_ms: u64,
    pub value: u64,
}

impl Point {
    /// The values of a body at a JSON pointer, repeats included. What is not a whole number counts as 0.
    pub fn all_in(body: &[u8], received_ms: u64, pointer: &str) -> Vec<Self> {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let samples = body.as_array().map_or(std::slice::from_ref(&body), Vec::as_slice);
        let point = |sample: &Value| {
            let value = sample.pointer(pointer)?.as_u64().unwrap_or_default();
            Some(Self { time_ms: sample["ts"].as_u64().unwrap_or(received_ms), received_ms, value })
        };
        samples.iter().filter_map(point).collect()
    }
}

/// One reading of an asset.
#[derive(Debug, Clone)]
pub struct Sum {
    pub name: String,
    pub every_ms: u64,
    pub stale_ms: u64,
    /// Earlier times need no result.
    pub from_ms: u64,
    /// The stored samples of each member.
    pub members: Vec<Vec<Point>>,
    /// In the order of the stream.
    pub results: Vec<Point>,
}

impl Sum {
    /// The sums that a time may have. A sample that was received after the time may have come too late to count.
    fn allowed(&self, time_ms: u64) -> BTreeSet<u64> {
        let mut sums = BTreeSet::from([0_u64]);
        for samples in &self.members {
            let is_fresh =
                |it: &&Point| it.time_ms <= time_ms && time_ms < it.time_ms + self.stale_ms;
            let fresh = samples.iter().filter(is_fresh);
            let known = fresh.clone().filter(|it| it.received_ms <= time_ms);
            let newest_ms = known.map(|it| it.time_ms).max().unwrap_or_default();
            let possible = fresh.filter(|it| it.time_ms >= newest_ms);
            sums = possible.flat_map(|it| sums.iter().map(move |sum| sum + it.value)).collect();
        }
        sums
    }

    /// The first time without a result for which all members have samples.
    pub fn gap(&self) -> Option<u64> {
        let end_ms = self.members.iter().flatten().map(|it| it.time_ms).max()? + self.stale_ms;
        let ticks = self.from_ms.div_ceil(self.every_ms)..end_ms.div_ceil(self.every_ms);
        ticks.map(|tick| tick * self.every_ms).find(|time_ms| {
            self.results.iter().all(|it| it.time_ms != *time_ms)
                && !self.allowed(*time_ms).is_empty()
        })
    }

    /// The number of results that were stored after a later one.
    pub fn filled(&self) -> u64 {
        let mut newest_ms = 0;
        let older = self.results.iter().filter(|it| {
            newest_ms = it.time_ms.max(newest_ms);
            it.time_ms < newest_ms
        });
        older.count() as u64
    }

    /// Call this when the asset has had time to fill its gaps.
    pub fn check(&self) -> Vec<Violation> {
        let (mut violations, mut times) = (Vec::new(), BTreeSet::new());
        for Point { time_ms, value, .. } in &self.results {
            if !times.insert(*time_ms) {
                let seen = format!("{time_ms} has a second result");
                violations.push(Violation::new("assets: each result once", &self.name, seen));
            }
            let allowed = self.allowed(*time_ms);
            if !allowed.contains(value) || !time_ms.is_multiple_of(self.every_ms) {
                let seen = format!("{time_ms} has {value}, and the members allow {allowed:?}");
                violations.push(Violation::new("assets: the right value", &self.name, seen));
            }
        }
        if let Some(time_ms) = self.gap() {
            let seen = format!("{time_ms} has no result, and all members have samples");
            violations.push(Violation::new("assets: gaps are filled", &self.name, seen));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second member has a late sample for the time 20, and none for 30.
    fn found(results: &[(u64, u64)]) -> Vec<&'static str> {
        let point = |(time_ms, value)| Point { time_ms, received_ms: time_ms, value };
        let late = Point { received_ms: 40, ..point((17, 200)) };
        let first = [(9, 1), (18, 2), (19, 3), (29, 4)].map(point).to_vec();
        let members = vec![first, vec![point((9, 100)), point((12, 300)), late]];
        let results = results.iter().copied().map(point).collect();
        let sum =
            Sum { name: "p".to_owned(), every_ms: 10, stale_ms: 10, from_ms: 0, members, results };
        sum.check().into_iter().map(|it| it.invariant).collect()
    }

    #[test]
    fn a_repeated_wrong_partial_or_missing_result_is_found() {
        assert!(found(&[(10, 101), (20, 203)]).is_empty());
        assert!(found(&[(10, 101), (20, 303)]).is_empty());
        assert_eq!(found(&[(10, 101), (20, 203), (10, 101)]), ["assets: each result once"]);
        assert_eq!(found(&[(10, 101), (20, 202)]), ["assets: the right value"]);
        assert_eq!(found(&[(10, 101), (20, 203), (30, 4)]), ["assets: the right value"]);
        assert_eq!(found(&[(10, 101)]), ["assets: gaps are filled"]);
    }
}
