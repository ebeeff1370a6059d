//! The highest and lowest values of a reading and of its moving mean. A value well beyond them is unusual.
//!
//! This needs no daily cycle, so it decides after [`READINGS_MIN`] readings. New extremes of a healthy device become rarer with each
//! reading, and they fade by the day. So a device that sends often does not keep raising more false alarms.

use minicbor::{Decode, Encode};

/// The Numenta Anomaly Benchmark prefers half the margin for values, but that raises many more false alarms on other series.
/// See `docs/internals/unusual.md`.
pub(super) const TUNING: Tuning =
    Tuning { margins: [0.1, 0.1], mean_readings: 32, settle_readings: 64 };
/// Nothing is unusual before this many readings.
const READINGS_MIN: u16 = 200;
/// A reading after a longer pause counts as several. So extremes settle within a day, and the change of the seasons is not
/// taken for a value that runs away.
const INTERVAL_HOURS: f32 = 0.25;
/// A short history has too narrow a range. Margins begin six times as wide, and half of the excess is gone after this many hours.
const YOUNG_HOURS: f32 = 2.0;
/// An anomaly raises the factor by half. The effect fades within about this many hours.
const CAUTION_HOURS: f32 = 24.0;
/// Each day, the extremes move by this share towards the mean. So a fault is forgotten within months.
const FADING: f32 = 1.0 / 180.0;
/// Even the factor 1 has this share of the default margin. Without one, the alarm about a steady trend would never end.
const SCALE_MIN: f32 = 0.25;
/// One step of the sensor is never unusual. The half step absorbs rounding.
const STEPS_MIN: f32 = 1.5;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Tuning {
    /// How far a value and the mean may be outside their ranges with the default factor, as shares of the range's width.
    pub margins: [f32; 2],
    /// The mean is over about this many readings.
    pub mean_readings: u16,
    /// A new extreme becomes usual within about this many readings.
    pub settle_readings: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Default, Encode, Decode)]
pub struct Extremes {
    /// The number of readings, at most 65,535.
    #[n(0)]
    readings: u16,
    #[n(1)]
    mean: f32,
    #[n(2)]
    values: Span,
    #[n(3)]
    means: Span,
    /// The hours that the readings cover, without pauses.
    #[n(4)]
    hours: f32,
    /// The number of recent anomalies of any kind.
    #[n(5)]
    pub anomalies: f32,
    /// Why the newest reading is unusual.
    #[n(6)]
    pub outlier: Option<Outlier>,
}

/// The number that is outside its range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Outlier {
    #[n(0)]
    Value,
    #[n(1)]
    Mean,
}

/// The lowest and the highest of a series of numbers.
#[derive(Debug, Clone, Copy, PartialEq, Default, Encode, Decode)]
struct Span {
    #[n(0)]
    seen: [f32; 2],
    /// Follows `seen` with a delay. Otherwise, a value that runs away in small steps would never be far outside.
    #[n(1)]
    settled: [f32; 2],
}

impl Extremes {
    pub(super) fn is_known(&self) -> bool {
        self.readings > READINGS_MIN
    }

    pub(super) fn mean(&self) -> f32 {
        self.mean
    }

    /// Scales the factor. A restless device would otherwise raise several alarms for one cause.
    pub(super) fn caution(&self, hours: f32) -> f32 {
        1.0 + self.anomalies_after(hours) / 2.0
    }

    fn anomalies_after(&self, hours: f32) -> f32 {
        self.anomalies * (CAUTION_HOURS / (CAUTION_HOURS + hours))
    }

    /// Takes a reading. If it is unusual, returns the range that its [`Outlier`] has left.
    /// `step`: the sensor's smallest change. `hours`: the time since the reading before.
    pub(super) fn take(
        &mut self,
        tuning: &Tuning,
        factor: f32,
        value: f32,
        step: f32,
        hours: f32,
    ) -> Option<[f32; 2]> {
        self.readings = self.readings.saturating_add(1);
        self.hours += hours.min(INTERVAL_HOURS);
        self.anomalies = self.anomalies_after(hours);
        let counts_as = (hours / INTERVAL_HOURS).max(1.0);
        // One wild reading, such as a sensor's error code, at most doubles the range.
        let [low, high] = widened(self.values.seen, 1.0, step);
        let learnt = if self.is_known() { value.clamp(low, high) } else { value };
        // The first reading after a long pause must not replace the mean: it counts for an hour at most.
        let share = counts_as.min(1.0 / INTERVAL_HOURS) / f32::from(tuning.mean_readings);
        self.mean += (learnt - self.mean) * share.max(1.0 / f32::from(self.readings));

        let scale = (factor - 1.0).max(SCALE_MIN) * (1.0 + 5.0 / (1.0 + self.hours / YOUNG_HOURS));
        let left = |outlier, number: f32, span: Span, margin: f32| {
            let [low, high] = widened(span.settled, margin * scale, STEPS_MIN * step);
            (number < low || number > high).then_some((outlier, [low, high]))
        };
        let found = left(Outlier::Value, value, self.values, tuning.margins[0])
            .or_else(|| left(Outlier::Mean, self.mean, self.means, tuning.margins[1]))
            .filter(|_| self.is_known());
        self.outlier = found.map(|(outlier, _)| outlier);

        // The delay is a small part of the history. So a trend that was there from the beginning stays within the margin.
        let delay = (self.readings / 16).clamp(1, tuning.settle_readings);
        let settling = (counts_as / f32::from(delay)).min(1.0);
        self.values.learn(learnt, settling);
        self.means.learn(self.mean, settling);
        if self.readings == 1 {
            self.values = Span::of(value);
        }
        // A mean of fewer readings varies more than it will later.
        if self.readings <= tuning.mean_readings {
            self.means = Span::of(self.mean);
        }
        found.map(|(_, usual)| usual)
    }

    pub(super) fn end_day(&mut self) {
        for end in self.values.seen.iter_mut().chain(&mut self.means.seen) {
            *end += (self.mean - *end) * FADING;
        }
    }
}

impl Span {
    fn of(number: f32) -> Self {
        Self { seen: [number; 2], settled: [number; 2] }
    }

    fn learn(&mut self, number: f32, settling: f32) {
        self.seen = [self.seen[0].min(number), self.seen[1].max(number)];
        for (settled, seen) in self.settled.iter_mut().zip(self.seen) {
            *settled += (seen - *settled) * settling;
        }
    }
}

/// Moves both ends outwards by a share of the width, and at least by `least`.
fn widened([low, high]: [f32; 2], share: f32, least: f32) -> [f32; 2] {
    let margin = ((high - low) * share).max(least);
    [low - margin, high + margin]
}
