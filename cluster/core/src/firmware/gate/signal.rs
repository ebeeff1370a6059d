//! The signals of the gate: the scores from which a device counts as affected, and how that is said.
//!
//! A higher score is worse. A signal has several levels, so that something mild in all devices, such as a restart of the hub, does
//! not hide something severe in the updated ones.

use crate::named::named;
use crate::query::Segment;
use crate::query::rule_condition::Condition;

/// The levels of a reading are those that one in so many of all observed devices reaches.
const ONE_IN: [usize; 4] = [2, 4, 10, 30];
/// A reading may rise or fall this many times as fast as at the median of the others.
const TOLERATED_SPEED: f64 = 1.25;

#[derive(Debug, Clone, PartialEq)]
pub enum Signal {
    /// The score is the number of connects beyond twice the device's usual number. This is the first level.
    Reconnects(u32),
    /// The score is 1 if the device is absent for longer than it usually is.
    Offline,
    /// The score is the number of rules that have raised an alarm.
    Alarms,
    /// The score is the change against the device's own earlier value, or the change per hour.
    Reading { name: String, path: Vec<Segment>, direction: Direction },
    /// The score is the share of samples for which it holds. It has no functions over time.
    Condition(Condition),
}

named! {
    /// The way in which a reading gets worse.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Direction {
        Higher = "higher",
        Lower = "lower",
        Rises = "rises",
        Falls = "falls",
    }
}

impl Direction {
    /// Whether it is about the speed of a change.
    pub(super) fn is_trend(self) -> bool {
        matches!(self, Self::Rises | Self::Falls)
    }

    /// Turns a change into a score, and back.
    pub(super) fn sign(self) -> f64 {
        if matches!(self, Self::Higher | Self::Rises) { 1.0 } else { -1.0 }
    }
}

impl Signal {
    pub fn name(&self) -> &str {
        match self {
            Self::Reconnects(_) => "reconnects",
            Self::Offline => "offline",
            Self::Alarms => "alarms",
            Self::Reading { name, .. } => name,
            Self::Condition(condition) => condition.text(),
        }
    }

    /// The scores from which a device counts as affected, the mildest first. For a reading, `others` is not empty.
    pub(super) fn levels(&self, updated: &[f64], others: &[f64]) -> Vec<f64> {
        match self {
            Self::Reconnects(times) => [1, 4, 16].map(|factor| f64::from(times * factor)).into(),
            Self::Offline => vec![1.0],
            Self::Alarms => vec![1.0, 2.0],
            Self::Condition(_) => vec![f64::MIN_POSITIVE, 0.5],
            Self::Reading { direction, .. } => {
                // The quantiles are those of both groups together, so they favor neither.
                let all = sorted([updated, others].concat());
                let least = all.iter().copied().find(|score| *score > all[0]);
                let mut least = least.unwrap_or(f64::INFINITY);
                if direction.is_trend() {
                    let usual = sorted(others.to_vec())[others.len() / 2];
                    least = least.max((usual * TOLERATED_SPEED).max(f64::MIN_POSITIVE));
                }
                ONE_IN.map(|one_in| all[all.len() - all.len().div_ceil(one_in)].max(least)).into()
            }
        }
    }

    /// What the devices do that reach a level. `place` counts the levels from 0.
    pub(super) fn predicate(&self, place: usize, level: f64) -> String {
        match (self, place) {
            (Self::Reconnects(_), 0) => "keep reconnecting".to_owned(),
            (Self::Reconnects(_), _) => format!("keep reconnecting ({level} times or more)"),
            (Self::Offline, _) => "went offline".to_owned(),
            (Self::Alarms, 0) => "raised an alarm".to_owned(),
            (Self::Alarms, _) => "raised several alarms".to_owned(),
            (Self::Condition(condition), 0) => format!("report {}", condition.text()),
            (Self::Condition(condition), _) => format!("mostly report {}", condition.text()),
            (Self::Reading { name, direction, .. }, _) => {
                let change = rounded(level * direction.sign());
                let (words, limit) = match direction {
                    Direction::Higher => ("a higher", "or more"),
                    Direction::Lower => ("a lower", "or less"),
                    Direction::Rises => ("a faster rise of", "an hour or steeper"),
                    Direction::Falls => ("a faster fall of", "an hour or steeper"),
                };
                let is_shown = level.is_finite() && level.abs() > f64::MIN_POSITIVE;
                let limit = is_shown.then(|| format!(" (a change of {change:+} {limit})"));
                format!("report {words} {name}{}", limit.unwrap_or_default())
            }
        }
    }
}

fn sorted(mut scores: Vec<f64>) -> Vec<f64> {
    scores.sort_unstable_by(f64::total_cmp);
    scores
}

/// To three significant digits.
fn rounded(number: f64) -> f64 {
    format!("{number:.2e}").parse().unwrap_or(number)
}
