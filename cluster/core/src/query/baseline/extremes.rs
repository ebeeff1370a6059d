//! The highest and lowest values of a reading and of its moving mean. A value well beyond them is unusual.
//!
//! This needs no daily cycle, so it decides after [`READINGS_MIN`] readings. New extremes of a healthy device become rarer with each
//! reading, and they fade by the day. So a device that sends often does not keep raising more false alarms.
//!
//! Two rules come from control charts. No limit lies within the [`Noise`], whose extremes a short history has not shown yet. And the
//! limits hardly move during an anomaly, so a fault does not become its own reference.

use minicbor::{Decode, Encode};

use super::FACTOR;
use super::noise::Noise;

/// The Numenta Anomaly Benchmark prefers half the margin for values, but that raises many more false alarms on other series.
/// See `docs/internals/unusual.md`.
pub(super) const TUNING: Tuning =
    Tuning { margins: [0.1, 0.1], mean_readings: 24, settle_readings: 128 };
/// Nothing is unusual before this many readings.
const READINGS_MIN: u16 = 200;
/// A reading after a longer pause counts as several. So extremes settle within a day, and the change of the seasons is not
/// taken for a value that runs away.
const INTERVAL_HOURS: f32 = 0.25;
/// A short history has too narrow a range. Margins begin wider by this multiple, and by twice as much for a smooth curve, which has
/// shown less of its range. Half of the excess is gone after [`YOUNG_HOURS`].
const YOUNG_EXCESS: f32 = 5.0;
const YOUNG_HOURS: f32 = 2.0;
/// With the default factor, the limits of a value and of the mean are at least this many standard deviations from the middle of
/// their ranges. Gaussian noise exceeds 4.5 once in 150,000 readings. The mean changes slowly, so it has fewer chances.
const SIGMAS_MIN: [f32; 2] = [4.5, 4.0];
/// During an anomaly, a range grows at the rate of its own width in this many hours, however many readings arrive.
const GROWTH_HOURS: f32 = 24.0;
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
    #[n(7)]
    noise: Noise,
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
        [previous, value]: [f32; 2],
        step: f32,
        hours: f32,
    ) -> Option<[f32; 2]> {
        self.readings = self.readings.saturating_add(1);
        self.hours += hours.min(INTERVAL_HOURS);
        self.anomalies = self.anomalies_after(hours);
        let counts_as = (hours / INTERVAL_HOURS).max(1.0);
        // One wild reading, such as a sensor's error code, at most doubles the range.
        let [low, high] = widened(self.values.seen, 1.0, step);
        let [previous, learnt] =
            [previous, value].map(|it| if self.is_known() { it.clamp(low, high) } else { it });
        if self.readings > 1 && self.outlier.is_none() {
            self.noise.learn(learnt - self.mean, learnt - previous, self.readings - 1);
        }
        // The first reading after a long pause must not replace the mean: it counts for an hour at most.
        let share = counts_as.min(1.0 / INTERVAL_HOURS) / f32::from(tuning.mean_readings);
        self.mean += (learnt - self.mean) * share.max(1.0 / f32::from(self.readings));

        let found = self.compare(tuning, factor, value, step, share).filter(|_| self.is_known());
        self.outlier = found.map(|(outlier, _)| outlier);

        // The delay is a small part of the history. So a trend that was there from the beginning stays within the margin.
        let delay = (self.readings / 16).clamp(1, tuning.settle_readings);
        let settling = (counts_as / f32::from(delay)).min(1.0);
        for (span, number) in [(&mut self.values, learnt), (&mut self.means, self.mean)] {
            let before = span.settled;
            span.learn(number, settling);
            if found.is_some() {
                span.restrain(before, step, hours);
            }
        }
        if self.readings == 1 {
            self.values = Span::of(value);
        }
        // A mean of fewer readings varies more than it will later.
        if self.readings <= tuning.mean_readings {
            self.means = Span::of(self.mean);
        }
        found.map(|(_, usual)| usual)
    }

    /// The number that is beyond its limits, and these limits. `share`: the weight of the value in the mean.
    fn compare(
        &self,
        tuning: &Tuning,
        factor: f32,
        value: f32,
        step: f32,
        share: f32,
    ) -> Option<(Outlier, [f32; 2])> {
        let correlation = self.noise.correlation();
        let excess = YOUNG_EXCESS * (1.0 + correlation * correlation);
        let scale =
            (factor - 1.0).max(SCALE_MIN) * (1.0 + excess / (1.0 + self.hours / YOUNG_HOURS));
        let left = |outlier, number: f32, Span { settled, .. }, margin: f32, noise: f32| {
            let unseen = (noise - (settled[1] - settled[0]) / 2.0) * factor / FACTOR;
            let [low, high] = widened(settled, margin * scale, unseen.max(STEPS_MIN * step));
            (number < low || number > high).then_some((outlier, [low, high]))
        };
        let noise =
            [SIGMAS_MIN[0] * self.noise.sigma(1.0), SIGMAS_MIN[1] * self.noise.sigma(share)];
        left(Outlier::Value, value, self.values, tuning.margins[0], noise[0])
            .or_else(|| left(Outlier::Mean, self.mean, self.means, tuning.margins[1], noise[1]))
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

    /// Limits how the settled range has changed in `hours` of an anomaly. It must not shrink, because its width sets its growth.
    fn restrain(&mut self, before: [f32; 2], step: f32, hours: f32) {
        let share = (hours / GROWTH_HOURS).min(1.0);
        // A narrow range of large numbers would lose its growth in rounding, and the anomaly would never end.
        let precision = if hours > 0.0 { before[0].abs() * f32::EPSILON } else { 0.0 };
        let [lowest, highest] = widened(before, share, (share * step).max(precision));
        let [low, high] = self.settled;
        self.settled = [low.max(lowest).min(before[0]), high.min(highest).max(before[1])];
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
