//! What is usual for a reading of one device, and whether its newest value is unusual: `unusual(temperature)`.
//!
//! Every hour of the day has its usual value. Four things are unusual:
//!
//! - a value that has been far from the usual one for about an hour;
//! - a jump away from it;
//! - a value that repeats for much longer than ever before, as that of a sensor that is stuck;
//! - a value or a moving mean that is well beyond its [`Extremes`]. Only this is known in the first week.
//!
//! "Far" is relative to the device itself: farther than on ordinary days, by a factor. So it needs no threshold, and a device whose
//! readings vary much raises few alarms, too.
//!
//! What is usual follows the readings by exponential smoothing, and one reading has a bounded influence on it (Gelper, Fried,
//! Croux: Robust forecasting with exponential and Holt-Winters smoothing, Journal of Forecasting 29, 2010). A fault is hardly
//! learnt, and a new normal becomes usual after some days. Readings count by the time that they stand for, not by their number.
//!
//! The calculation uses the four basic operations and the square root of [`f32`] alone, which have the same results on all platforms (IEEE 754).

use minicbor::{Decode, Encode};

#[cfg(test)]
mod accuracy;
pub mod extremes;
mod noise;

use std::ops::RangeInclusive;

use crate::ids::LogTime;
use extremes::{Extremes, Outlier, TUNING, Tuning};

/// How far a new rule looks back, to learn from stored messages.
pub(super) const HISTORY_MS: u64 = 7 * DAY_MS;
/// How much farther than on ordinary days an unusual value is, unless the condition says otherwise.
pub const FACTOR: f32 = 2.0;
/// The factors that a condition may name.
pub(super) const FACTORS: RangeInclusive<f32> = 1.0..=100.0;

const HOURS: usize = 24;
/// Parts of a day that have a spread of their own, and the hours of each.
const PARTS: usize = 8;
const PART_HOURS: f32 = 3.0;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The usual values of the hours count once readings of this many days are known.
const DAYS_MIN: u8 = 7;
/// On the first days, usual values are hardly known. So distances tell nothing, and the influence of a reading is not bounded.
const DAYS_UNBOUNDED: u8 = 2;
/// What is usual is an average over about this many days.
const MEMORY_DAYS: f32 = 14.0;
/// How fast the averages of the last readings follow them, in hours.
const LATELY_HOURS: f32 = 1.0;
const BEFORE_HOURS: f32 = 0.25;
/// After a longer pause, the reading before says nothing about the next one.
const PAUSE_MS_MAX: u64 = 3 * HOUR_MS;
/// A value is stuck if it repeats so many times as often as ever before, and if it has changed this many times before.
const REPEATS_FACTOR: u16 = 3;
const REPEATS_MIN: u16 = 3;
const CHANGES_MIN: u8 = 50;
/// Larger numbers are left out, so that no result is infinite.
const VALUE_MAX: f32 = 1e20;
const SCORE_MAX: f32 = 1e6;

/// The statistics of one reading of one device. They take at most 248 bytes, however many values arrive.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct Baseline {
    /// The usual value at each full hour of the day, in UTC. In between it changes evenly.
    #[cbor(n(0), with = "crate::encoding::packed")]
    pub centres: [f32; HOURS],
    /// A bit for each hour whose usual value is known.
    #[n(1)]
    pub known: u32,
    /// The mean distance from the usual value in each part of the day.
    #[n(2)]
    pub spreads: [f32; PARTS],
    /// The distances from the usual value over the last hour, and over the last quarter of an hour, with their signs.
    #[n(3)]
    pub lately: f32,
    #[n(4)]
    pub before: f32,
    /// How far from the usual value it stays, in spreads.
    #[n(5)]
    pub stay: Peak,
    /// How far it jumps away from the usual value.
    #[n(6)]
    pub jump: Peak,
    /// The smallest change so far. Zero: there was none.
    #[n(7)]
    pub step: f32,
    #[n(8)]
    pub newest: f32,
    #[n(9)]
    pub at: LogTime,
    /// Earlier days with readings, at most 255.
    #[n(10)]
    pub days: u8,
    /// Changes of the value, at most 255.
    #[n(11)]
    pub changes: u8,
    /// How often the newest value has come without a break, and the most before.
    #[n(12)]
    pub repeats: u16,
    #[n(13)]
    pub repeats_max: u16,
    #[n(14)]
    pub finding: Finding,
    /// The lowest and the highest value that would have been usual.
    #[n(15)]
    pub usual: [f32; 2],
    /// `None` before the first reading.
    #[n(16)]
    pub extremes: Option<Extremes>,
}

/// The largest distance today, and what it is on ordinary days.
#[derive(Debug, Clone, Copy, PartialEq, Default, Encode, Decode)]
pub struct Peak {
    #[n(0)]
    pub today: f32,
    #[n(1)]
    pub usual: f32,
}

/// The classification of the newest reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Finding {
    /// There is not enough history to tell.
    #[default]
    #[n(0)]
    Unknown,
    #[n(1)]
    Usual,
    /// It is far from the usual value of this hour, and so were those before. Or it is an outlier of the [`Extremes`].
    #[n(2)]
    Far,
    /// It has jumped away from the usual value.
    #[n(3)]
    Jump,
    /// It does not change any more.
    #[n(4)]
    Stuck,
}

impl Finding {
    pub const ALL: [Self; 5] = [Self::Unknown, Self::Usual, Self::Far, Self::Jump, Self::Stuck];

    /// `None`: it cannot be told yet.
    pub(super) fn is_unusual(self) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Usual => Some(false),
            Self::Far | Self::Jump | Self::Stuck => Some(true),
        }
    }
}

/// A time of the day: between two full hours, in a part of the day.
struct TimeOfDay {
    hours: [usize; 2],
    /// How much the usual value of each hour counts.
    weights: [f32; 2],
    part: usize,
}

impl TimeOfDay {
    fn of(at: LogTime) -> Self {
        let of_day = at.get() % DAY_MS;
        let hour = (of_day / HOUR_MS) as usize;
        let into = hours(of_day % HOUR_MS);
        Self {
            hours: [hour, (hour + 1) % HOURS],
            weights: [1.0 - into, into],
            part: hour * PARTS / HOURS,
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "a length of time need not be exact")]
fn hours(ms: u64) -> f32 {
    ms as f32 / HOUR_MS as f32
}

/// How far both are on the same side of zero.
fn common(one: f32, other: f32) -> f32 {
    if (one > 0.0) == (other > 0.0) { one.abs().min(other.abs()) } else { 0.0 }
}

impl Baseline {
    /// Takes a reading. `factor`: how much farther than on ordinary days an unusual one is.
    pub(super) fn take(&mut self, factor: f32, at: LogTime, number: f64) {
        self.take_tuned(&TUNING, factor, at, number);
    }

    /// Takes a reading with other constants than those of the hub, for the scorer.
    pub fn take_tuned(&mut self, tuning: &Tuning, factor: f32, at: LogTime, number: f64) {
        // Without a negative zero, which would count as another value.
        let value = number as f32 + 0.0;
        if value.abs() > VALUE_MAX {
            return;
        }
        // In whole minutes, because the effect of a few milliseconds would be lost in rounding.
        let passed =
            hours((at.get() / MINUTE_MS).saturating_sub(self.at.get() / MINUTE_MS) * MINUTE_MS);
        let was_unusual = self.is_unusual();
        let before = self.extremes.unwrap_or_default();
        let cautious = factor * before.caution(passed);
        // An anomaly ends when the value is as on ordinary days, so that the alarm does not flap near the limit.
        let factor = if was_unusual { 1.0 } else { cautious };
        let previous = self.newest;
        // An outlier of the extremes does not narrow the limits of the hour, which would then prolong it.
        self.take_by_hour(if before.outlier.is_some() { cautious } else { factor }, at, value);

        // A finding about the hour of the day takes precedence.
        let mut extremes = self.extremes.unwrap_or_default();
        let left = extremes.take(tuning, factor, [previous, value], self.step, passed);
        if self.is_unusual() {
            extremes.outlier = None;
        } else if let Some(usual) = left {
            (self.finding, self.usual) = (Finding::Far, usual);
        } else if extremes.is_known() {
            self.finding = Finding::Usual;
        }
        extremes.anomalies += f32::from(self.is_unusual() && !was_unusual);
        if was_unusual && !self.is_unusual() {
            // The last hour still contains the fault. With it, mere noise would raise the alarm again.
            self.lately = 0.0;
        }
        self.extremes = Some(extremes);
    }

    pub fn is_unusual(&self) -> bool {
        self.finding.is_unusual() == Some(true)
    }

    /// Compares a reading with the usual value of its hour, and learns from it.
    fn take_by_hour(&mut self, factor: f32, at: LogTime, value: f32) {
        let is_first = self.known == 0;
        if !is_first && at.get() / DAY_MS > self.at.get() / DAY_MS {
            self.end_day();
        }
        self.count(value, is_first);
        let place = TimeOfDay::of(at);
        for hour in place.hours {
            if self.known & 1 << hour == 0 {
                self.known |= 1 << hour;
                self.centres[hour] = value - self.before;
            }
        }
        let pause_ms = if is_first { DAY_MS } else { at.since_ms(self.at) };
        let passed = hours(pause_ms);
        let centre = self.centre(&place);
        let distance = value - centre;
        self.lately += (distance - self.lately) * (passed / (passed + LATELY_HOURS));
        // One step of the sensor is never far.
        let spread = self.spreads[place.part].max(self.step);
        let stay = common(distance, self.lately);
        // The way back to the usual value is no jump, and neither is what has happened in a long pause.
        let jump = common(distance - self.before, distance);
        let jump = if pause_ms <= PAUSE_MS_MAX { jump } else { 0.0 };
        self.compare(factor, centre, spread, [stay, jump]);
        let score = if spread > 0.0 { (stay / spread).min(SCORE_MAX) } else { 0.0 };
        self.stay.today = self.stay.today.max(score);
        self.jump.today = self.jump.today.max(jump);
        self.learn(&place, distance, spread, passed);
        (self.newest, self.at) = (value, at);
    }

    /// The usual value.
    fn centre(&self, place: &TimeOfDay) -> f32 {
        let parts = place.hours.iter().zip(place.weights);
        parts.map(|(hour, weight)| self.centres[*hour] * weight).sum()
    }

    /// Counts how often the value repeats.
    fn count(&mut self, value: f32, is_first: bool) {
        if value.to_bits() == self.newest.to_bits() && !is_first {
            self.repeats = self.repeats.saturating_add(1);
            return;
        }
        if !is_first {
            let step = (value - self.newest).abs();
            self.step = if self.changes == 0 { step } else { self.step.min(step) };
            self.changes = self.changes.saturating_add(1);
            // A sensor that was stuck has a bounded influence, too.
            self.repeats_max = self.repeats_max.max(self.repeats.min(self.repeats_limit()));
        }
        self.repeats = 1;
    }

    fn repeats_limit(&self) -> u16 {
        self.repeats_max.max(REPEATS_MIN).saturating_mul(REPEATS_FACTOR)
    }

    /// How far from the usual value a reading may stay, and how far it may jump, on ordinary days.
    fn ordinary(&self, spread: f32) -> [f32; 2] {
        [self.stay.usual.max(1.0) * spread, self.jump.usual.max(self.step)]
    }

    /// Compares how far the reading stays from the usual value, and how far it has jumped, with ordinary days.
    fn compare(&mut self, factor: f32, centre: f32, spread: f32, [stay, jump]: [f32; 2]) {
        // Few days are no good measure of what is ordinary.
        let factor = factor * (1.0 + (1.0 - f32::from(self.days) / MEMORY_DAYS).max(0.0));
        let [stay_max, jump_max] = self.ordinary(spread).map(|most| factor * most);
        let before = centre + self.before;
        self.usual = [centre - stay_max, centre + stay_max];
        self.finding = if self.days < DAYS_MIN {
            Finding::Unknown
        } else if self.changes >= CHANGES_MIN && self.repeats > self.repeats_limit() {
            Finding::Stuck
        } else if stay > stay_max {
            Finding::Far
        } else if jump > jump_max {
            self.usual = [before.min(centre) - jump_max, before.max(centre) + jump_max];
            Finding::Jump
        } else {
            Finding::Usual
        };
    }

    /// `distance`: from the usual value. `passed`: the hours since the reading before.
    fn learn(&mut self, place: &TimeOfDay, distance: f32, spread: f32, passed: f32) {
        let [stay, jump] = self.ordinary(spread);
        let is_bounded = self.days >= DAYS_UNBOUNDED;
        let bounded =
            |value: f32, most: f32| if is_bounded { value.clamp(-most, most) } else { value };
        self.before +=
            bounded(distance - self.before, FACTOR * jump) * (passed / (passed + BEFORE_HOURS));
        // A reading counts for the time since the one before, and at most for an hour of this day.
        let share = passed.min(1.0) / (f32::from(self.days) + 1.0).min(MEMORY_DAYS);
        let learnt = bounded(distance, stay);
        let both: f32 = place.weights.iter().map(|weight| weight * weight).sum();
        for (hour, weight) in place.hours.into_iter().zip(place.weights) {
            self.centres[hour] += learnt * share * weight / both;
        }
        let spread = &mut self.spreads[place.part];
        *spread += (learnt.abs() - *spread) * (share / PART_HOURS);
    }

    /// What is unusual about the newest reading. `name`: what the condition calls it.
    pub(super) fn explain(&self, name: &str) -> Option<String> {
        let Self { newest, repeats, repeats_max, .. } = self;
        let [low, high] = range(self.usual);
        let extremes = self.extremes.unwrap_or_default();
        match self.finding {
            Finding::Unknown | Finding::Usual => None,
            Finding::Far => Some(match extremes.outlier {
                None => format!("{name} {newest}; usual at this hour: {low} to {high}"),
                Some(Outlier::Value) => format!("{name} {newest}; usual so far: {low} to {high}"),
                Some(Outlier::Mean) => {
                    let side =
                        if extremes.mean() > self.usual[1] { "is above" } else { "is below" };
                    format!("{name} {newest}; its average {side} the usual {low} to {high}")
                }
            }),
            Finding::Jump => {
                Some(format!("{name} {newest}; usual after the last: {low} to {high}"))
            }
            Finding::Stuck => Some(format!(
                "{name} {newest} for {repeats} readings; usual: at most {repeats_max}"
            )),
        }
    }

    fn end_day(&mut self) {
        let step = self.step;
        self.stay.end_day(self.days, 1.0);
        self.jump.end_day(self.days, step);
        self.days = self.days.saturating_add(1);
        if let Some(extremes) = &mut self.extremes {
            extremes.end_day();
        }
    }
}

impl Peak {
    /// `days`: those before. `least`: a smaller distance is ordinary, too.
    fn end_day(&mut self, days: u8, least: f32) {
        let today = std::mem::take(&mut self.today);
        let Some(known) = days.checked_sub(DAYS_UNBOUNDED) else { return };
        if known == 0 {
            self.usual = today;
            return;
        }
        let today = today.min(FACTOR * self.usual.max(least));
        // A larger distance than usual counts more, because it will come again, such as at week-ends.
        let share =
            if today > self.usual { 0.5 } else { 1.0 / (f32::from(known) + 1.0).min(MEMORY_DAYS) };
        self.usual += (today - self.usual) * share;
    }
}

/// Both ends with as many decimals as matter, rounded towards each other. So a value outside is also outside of what people read.
fn range([low, high]: [f32; 2]) -> [String; 2] {
    let width = high - low;
    let units = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5_f32];
    let decimals = units.iter().position(|unit| width * unit >= 10.0).unwrap_or(units.len() - 1);
    let unit = units[decimals];
    let shown = |value: f32| format!("{:.decimals$}", value / unit);
    [shown((low * unit).ceil()), shown((high * unit).floor())]
}

#[cfg(test)]
mod tests;
