//! Corrections: a person deletes readings of one name, or sets one (decision 121).
//!
//! No message changes. A correction has a place in the stream, and hides only the readings of earlier messages.

use std::collections::BTreeSet;
use std::ops::Range;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::number;
use super::omissions::{self, Cause, Observer};
use super::rollup::{DAY_MS, HOUR_MS};
use super::samples::Sample;
use crate::document::Value;
use crate::ids::{GenerationId, LogTime, Offset};
use crate::message::StoredMessage;

/// The system property that tells a reader which readings of a message are deleted. It is never stored.
pub const PROPERTY: &str = "drover-deleted";
/// Limits the hours that one correction rebuilds.
pub const PERIOD_MS_MAX: u64 = 31 * DAY_MS;
/// For one device, including those that undo another.
pub const CORRECTIONS_MAX: usize = 1_000;
/// Each hour of rollups that a correction touches has its reason.
pub const REASON_CHARACTERS_MAX: usize = 200;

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
            (self.times.contains(&time) && self.has_number(number(value))).then(&cause)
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

/// The value of [`PROPERTY`] for a message in which these selections hide readings.
pub fn property(selections: &[&Selection]) -> String {
    let written = selections.iter().map(|it| {
        let (from_ms, until_ms) = (it.times.start.get(), it.times.end.get());
        Written(it.name.clone(), from_ms, until_ms, it.below, it.above, it.results.clone())
    });
    let written: Vec<Written> = written.collect();
    serde_json::json!(written).to_string()
}

/// Removes the readings that [`PROPERTY`] names.
pub fn apply(property: &str, samples: &mut Vec<Sample>) {
    let all: Vec<Written> = crate::json::from_str(property).unwrap_or_default();
    for Written(name, from_ms, until_ms, below, above, results) in all {
        let times = LogTime::new(from_ms)..LogTime::new(until_ms);
        let selection = Selection { name, times, below, above, results, reason: None };
        selection.remove_from(samples, Cause::default, &mut |_, _, _| {});
    }
}
