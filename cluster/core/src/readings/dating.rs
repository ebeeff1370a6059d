//! Dates the samples whose times are not plausible (`docs/decisions/0132`).
//!
//! The node that receives a message decides, and writes the result into it. So replicas agree, and stored samples keep their times.

use std::ops::RangeInclusive;

use super::clock::{self, AHEAD_MS_MAX, BEHIND_MS_MAX, DAY_MS, LATE_MS};
use super::layout::{Layout, TimeField};
use super::samples::{Sample, is_time_key};
use crate::ids::LogTime;

/// The system property with a [`Dating`]. No device can set it. Even if it is empty, it admits the [loose](clock::completed) forms of times.
pub const PROPERTY: &str = "drover-times";
/// An older date is an uptime, or the default of a clock that was never set.
pub const REAL_MS_MAX: u64 = 3_653 * DAY_MS;
/// No time is written with more bytes.
const TIME_BYTES_MAX: usize = 64;

/// Where a time that a device claims lies, seen from the arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Era {
    Unset,
    Old,
    Plausible,
    Ahead,
}

impl Era {
    pub(super) fn of(time: LogTime, received: LogTime) -> Self {
        match received.since_ms(time) {
            _ if time > received.plus_ms(AHEAD_MS_MAX) => Self::Ahead,
            ..=BEHIND_MS_MAX => Self::Plausible,
            age_ms if age_ms <= REAL_MS_MAX => Self::Old,
            _ => Self::Unset,
        }
    }
}

/// The samples that claim these times keep their spacing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dating {
    pub(super) claims: RangeInclusive<LogTime>,
    /// The time of the last one. `None`: the arrival.
    end: Option<LogTime>,
}

impl Dating {
    /// The value of [`PROPERTY`]: the first and the last claim, and the end if it has one.
    pub fn encode(&self) -> String {
        let end = self.end.map(|end| format!(",{end}")).unwrap_or_default();
        format!("{},{}{end}", self.claims.start(), self.claims.end())
    }

    pub fn decode(text: &str) -> Option<Self> {
        let mut times = text.split(',').map(|it| it.parse().ok().map(LogTime::new));
        Some(Self { claims: times.next()??..=times.next()??, end: times.next().flatten() })
    }

    /// Whether it gives a sample another time than this claim.
    pub(super) fn moves(&self, claim: LogTime) -> bool {
        self.claims.contains(&claim) && self.end != Some(*self.claims.end())
    }

    pub(super) fn time(&self, claim: LogTime, received: LogTime) -> LogTime {
        self.end.unwrap_or(received).minus_ms(self.claims.end().since_ms(claim))
    }

    /// The times that its samples get.
    pub fn times(&self, received: LogTime) -> RangeInclusive<LogTime> {
        self.time(*self.claims.start(), received)..=self.time(*self.claims.end(), received)
    }
}

/// The times of a message that are not plausible. If they are of several eras, that of the median counts.
#[derive(Debug)]
pub struct Claims {
    pub(super) era: Era,
    pub(super) first: LogTime,
    pub(super) last: LogTime,
    plausible: Vec<LogTime>,
    /// The plausible time that follows them in the body.
    next: Option<LogTime>,
}

impl Claims {
    /// `None`: there are none.
    pub fn of(samples: &[Sample], now: LogTime) -> Option<Self> {
        let all: Vec<_> = samples.iter().filter_map(|sample| sample.claimed).collect();
        let (plausible, mut wrong): (Vec<LogTime>, Vec<LogTime>) =
            all.iter().partition(|time| Era::of(**time, now) == Era::Plausible);
        wrong.sort_unstable();
        let era = Era::of(*wrong.get(wrong.len() / 2)?, now);
        wrong.retain(|time| Era::of(*time, now) == era);
        let after = &all[all.iter().rposition(|time| Era::of(*time, now) == era)?..];
        let next = after.iter().copied().find(|time| Era::of(*time, now) == Era::Plausible);
        Some(Self { era, first: *wrong.first()?, last: *wrong.last()?, plausible, next })
    }

    /// Whether they may be real dates.
    pub fn are_old(&self) -> bool {
        self.era == Era::Old
    }

    /// They stay at their dates. That includes the plausible ones, which may be too old once the message is stored.
    pub(super) fn kept(&self, now: LogTime) -> Dating {
        let last = self.plausible.iter().copied().fold(self.last, Ord::max).min(now);
        Dating { claims: self.first..=last, end: Some(last) }
    }

    /// They end at `end`, or else where the clock has become right, or else at the arrival. `None`: they all count at the arrival.
    pub(super) fn moved(&self, end: Option<LogTime>, now: LogTime) -> Option<Dating> {
        // The older samples of a clock that is ahead look plausible. The others would be moved on top of them.
        let start = now.minus_ms(self.last.since_ms(self.first)).plus_ms(LATE_MS);
        let is_one_clock = self.era == Era::Ahead && self.plausible.iter().any(|it| *it > start);
        let (first, end) = if is_one_clock {
            (self.plausible.iter().copied().fold(self.first, Ord::min), end)
        } else {
            (self.first, end.or(self.next.map(|next| next.min(now).minus_ms(1))))
        };
        let claims = first.max(self.last.minus_ms(BEHIND_MS_MAX))..=self.last;
        (first < self.last || end.is_some()).then_some(Dating { claims, end })
    }
}

/// Why a message must be parsed before it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// It has dates that are not RFC 3339, from this day on.
    Loose(LogTime),
    Implausible,
}

impl Doubt {
    /// Runs for every message, so it parses no JSON. `created`: the property `iothub-creation-time-utc`.
    pub fn of(bytes: &[u8], created: Option<&str>, layout: &Layout, now: LogTime) -> Option<Self> {
        let typed = match &layout.time {
            TimeField::Usual => None,
            TimeField::Received => return None,
            TimeField::At(path) => path.iter().rev().find_map(|segment| segment.member()),
        };
        let value = |colon: usize| {
            let key = bytes[..colon].trim_ascii_end().strip_suffix(b"\"")?;
            let key = str::from_utf8(key.rsplit(|byte| *byte == b'"').next()?).ok()?;
            let rest = bytes.get(colon + 1..).filter(|_| is_time_key(key) || Some(key) == typed)?;
            let rest = rest.trim_ascii_start();
            let rest = rest.strip_prefix(b"\"").unwrap_or(rest);
            let end = rest.iter().take(TIME_BYTES_MAX).position(|byte| b"\",}".contains(byte))?;
            str::from_utf8(rest[..end].trim_ascii_end()).ok()
        };
        let doubt = |word: &str| {
            let number = || Some(clock::epoch(word.parse().ok()?, layout.unit)?.0);
            match clock::rfc_3339(word).or_else(number) {
                Some(time) => (Era::of(time, now) != Era::Plausible).then_some(Self::Implausible),
                None => clock::midnight(word).map(Self::Loose),
            }
        };
        let colons = (0..bytes.len()).filter(|place| bytes[*place] == b':');
        colons.filter_map(value).chain(created).filter_map(doubt).min()
    }
}

#[cfg(test)]
mod tests;
