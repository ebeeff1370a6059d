//! Corrections: a person deletes readings of one name, or sets one (decision 121).
//!
//! No message changes. A correction has a place in the stream, and hides only the readings of earlier messages.

use std::collections::BTreeSet;
use std::ops::Range;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::omissions::{self, Cause, Observer};
use super::rollup::{DAY_MS, HOUR_MS};
use super::samples::Sample;
use super::{Bucket, number};
use crate::document::Value;
use crate::ids::{DeviceId, GenerationId, LogTime, Offset};
use crate::message::StoredMessage;

/// The system property that tells a reader which readings of a message are deleted. It is never stored.
pub const PROPERTY: &str = "drover-deleted";
/// Limits the hours that one correction rebuilds.
pub const PERIOD_MS_MAX: u64 = 31 * DAY_MS;
/// For one device, including those that undo another.
pub const CORRECTIONS_MAX: usize = 1_000;
/// Each hour of rollups that a correction touches has its reason.
pub const REASON_CHARACTERS_MAX: usize = 200;
/// Limits the size of a correction.
const SPANS_MAX: usize = 256;

/// Some readings of one name.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct Selection {
    /// As [`written`](super::written) gives it.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub times: Range<LogTime>,
    /// With either bound, it has only the numbers below the one or above the other.
    #[n(2)]
    pub below: Option<f64>,
    #[n(3)]
    pub above: Option<f64>,
    /// The readings that formulas compute from it. It also has those, in the same samples.
    #[n(4)]
    pub results: Option<Vec<String>>,
    /// Every reader of those hours gets it.
    #[n(5)]
    pub reason: Option<String>,
    /// If assets read it: the times in which they have computed from these readings. They ascend, and there is at least one.
    #[n(6)]
    pub held: Option<Vec<Range<LogTime>>>,
    /// For the results of an asset: the member and its correction.
    #[n(7)]
    pub source: Option<(DeviceId, Offset)>,
    /// With these, it has only those parts of its period.
    #[n(8)]
    pub spans: Option<Vec<Range<LogTime>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Action {
    #[n(0)]
    Delete,
    /// It deletes, and the next item of the stream has the new value.
    #[n(1)]
    Set,
    /// It undoes the correction at this offset, and has the same selection.
    #[n(2)]
    Undo(#[n(0)] Offset),
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Correction {
    /// Of an import without samples. It identifies the correction.
    #[n(0)]
    pub offset: Offset,
    #[n(1)]
    pub at: LogTime,
    #[n(2)]
    pub generation: GenerationId,
    #[n(3)]
    pub action: Action,
    #[n(4)]
    pub selection: Selection,
}

/// Those of one device, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
#[cbor(transparent)]
pub struct Corrections(#[n(0)] pub Vec<Correction>);

/// The corrections that hide readings, each with the offsets of the messages that it concerns.
#[derive(Debug)]
pub struct Filter<'a>(Vec<(&'a Correction, Range<Offset>)>);

/// A [`Selection`] in [`PROPERTY`].
#[derive(Serialize, Deserialize)]
struct Written(
    String,
    u64,
    u64,
    Option<f64>,
    Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<Vec<String>>,
);

impl Selection {
    /// Its own name, and those of its results.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [&self.name].into_iter().chain(self.results.iter().flatten()).map(String::as_str)
    }

    pub fn has_bounds(&self) -> bool {
        self.below.is_some() || self.above.is_some()
    }

    /// Whether a value of its name and period is selected.
    pub fn has_number(&self, number: Option<f64>) -> bool {
        let is_beyond = |number: f64| {
            self.below.is_some_and(|it| number < it) || self.above.is_some_and(|it| number > it)
        };
        !self.has_bounds() || number.is_some_and(is_beyond)
    }

    /// Whether a bucket of its name and period has a selected reading.
    pub fn is_in(&self, bucket: &Bucket) -> bool {
        let extremes = [bucket.numbers.least, bucket.numbers.greatest];
        bucket.count > 0 && extremes.into_iter().any(|number| self.has_number(number))
    }

    fn periods(&self) -> &[Range<LogTime>] {
        self.spans.as_deref().unwrap_or(std::slice::from_ref(&self.times))
    }

    /// The whole hours that it touches.
    pub fn hours(&self) -> Range<LogTime> {
        let Range { start, end } = self.times;
        LogTime::new(start.get() / HOUR_MS * HOUR_MS)
            ..LogTime::new(end.get().div_ceil(HOUR_MS) * HOUR_MS)
    }

    /// Removes its readings, and the samples that have no others. Returns whether there were any.
    fn remove_from(
        &self,
        samples: &mut Vec<Sample>,
        cause: impl Fn() -> Cause,
        observe: Observer<'_>,
    ) -> bool {
        if !samples.iter().any(|sample| self.times.contains(&sample.time)) {
            return false;
        }
        let cause_of = |time: LogTime, value: &Value| {
            let is_within = self.periods().iter().any(|it| it.contains(&time));
            (is_within && self.has_number(number(value))).then(&cause)
        };
        let names = (self.name.as_str(), self.results.as_deref().unwrap_or_default());
        omissions::remove(samples, names, cause_of, observe)
    }
}

impl Correction {
    pub fn cause(&self) -> Cause {
        let Selection { name, reason, .. } = &self.selection;
        let verb = if self.action == Action::Set { "replaced" } else { "deleted" };
        let reason = reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
        Cause { reason: format!("{name} was {verb}{reason}"), is_correction: true }
    }
}

impl Corrections {
    /// The offsets of those that are undone.
    pub fn undone(&self) -> BTreeSet<Offset> {
        let target = |it: &Correction| match it.action {
            Action::Undo(offset) => Some(offset),
            Action::Delete | Action::Set => None,
        };
        self.0.iter().filter_map(target).collect()
    }

    /// Whether messages from this offset on may have hidden readings in a period.
    pub fn touch(&self, from: Offset, times: &Range<LogTime>) -> bool {
        self.0.iter().any(|Correction { offset, selection, .. }| {
            from <= offset.next()
                && selection.times.start < times.end
                && times.start < selection.times.end
        })
    }

    /// Make it once for all messages of a read.
    pub fn filter(&self) -> Filter<'_> {
        let (undone, mut hiding) = (self.undone(), Vec::new());
        for correction in &self.0 {
            let offset = correction.offset;
            let offsets = match (correction.action, undone.contains(&offset)) {
                (Action::Delete | Action::Set, false) => Offset::default()..offset,
                (Action::Set, true) => offset.next()..offset.plus(2),
                (Action::Delete, true) | (Action::Undo(_), _) => continue,
            };
            hiding.push((correction, offsets));
        }
        Filter(hiding)
    }
}

impl<'a> Filter<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the hidden readings from the samples of a message. Returns the selections that had any.
    pub fn hide(
        &self,
        stored: &StoredMessage,
        samples: &mut Vec<Sample>,
        observe: Observer<'_>,
    ) -> Vec<&'a Selection> {
        let mut applied = Vec::new();
        for &(correction, ref offsets) in &self.0 {
            // The value of a `set` that was undone is not missing.
            let mut observe = |sample: &Sample, name: &str, cause: &Cause| {
                if stored.offset < correction.offset {
                    observe(sample, name, cause);
                }
            };
            if offsets.contains(&stored.offset)
                && correction.generation == stored.generation
                && correction.selection.remove_from(samples, || correction.cause(), &mut observe)
            {
                applied.push(&correction.selection);
            }
        }
        applied
    }
}

/// The times in which a selected reading was the last one, for at most `stale_ms`. If they are too many, the closest are joined.
///
/// `parts` divide the period, and one that has a selected reading counts as a whole. `next`: the first reading after the period.
pub fn held_spans(
    selection: &Selection,
    parts: &[Bucket],
    mut next: Option<LogTime>,
    stale_ms: u64,
) -> Vec<Range<LogTime>> {
    let mut spans = Vec::new();
    for part in parts.iter().rev() {
        let Some((first, last)) = part.times else { continue };
        let stale = last.plus_ms(stale_ms);
        spans.extend(selection.is_in(part).then_some(first..stale.min(next.unwrap_or(stale))));
        next = Some(first);
    }
    spans.reverse();
    let mut gap_ms = 0;
    loop {
        spans.dedup_by(|later, earlier| {
            let is_close = later.start.since_ms(earlier.end) <= gap_ms;
            if is_close {
                earlier.end = later.end;
            }
            is_close
        });
        if spans.len() <= SPANS_MAX {
            return spans;
        }
        gap_ms = 2 * gap_ms + 1_000;
    }
}

/// The value of [`PROPERTY`] for a message in which these selections hide readings. `times`: those of its samples.
pub fn property(selections: &[&Selection], times: &[LogTime]) -> String {
    let mut written = Vec::new();
    for it in selections {
        for period in
            it.periods().iter().filter(|period| times.iter().any(|at| period.contains(at)))
        {
            let (from_ms, until_ms) = (period.start.get(), period.end.get());
            written.push(Written(
                it.name.clone(),
                from_ms,
                until_ms,
                it.below,
                it.above,
                it.results.clone(),
            ));
        }
    }
    serde_json::json!(written).to_string()
}

/// Removes the readings that [`PROPERTY`] names.
pub fn apply(property: &str, samples: &mut Vec<Sample>) {
    let all: Vec<Written> = crate::json::from_str(property).unwrap_or_default();
    for Written(name, from_ms, until_ms, below, above, results) in all {
        let times = LogTime::new(from_ms)..LogTime::new(until_ms);
        let selection = Selection { name, times, below, above, results, ..Selection::default() };
        selection.remove_from(samples, Cause::default, &mut |_, _, _| {});
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readings::{Buckets, Grid};

    #[test]
    fn a_deleted_reading_has_held_until_the_next_one_or_until_it_was_stale() {
        let spans = |readings: &[(u64, i64)]| {
            let (mut parts, grid) = (Buckets::default(), Grid::new(1).expect("not zero"));
            for (at, value) in readings {
                parts.add(grid, LogTime::new(*at), &Value::Integer(*value));
            }
            let selection = Selection { above: Some(1.0), ..Selection::default() };
            let found = held_spans(&selection, &parts.into_vec(), None, 50);
            found.into_iter().map(|it| it.start.get()..it.end.get()).collect::<Vec<_>>()
        };
        assert_eq!(
            spans(&[(0, 1), (10, 9), (20, 9), (30, 1), (40, 9), (200, 9)]),
            [10..30, 40..90, 200..250]
        );
        let mut many: Vec<_> = (0..300).map(|it| (it * 100, 9)).collect();
        many.push((900_000, 9));
        assert_eq!(spans(&many), [0..29_950, 900_000..900_050]);
    }
}
