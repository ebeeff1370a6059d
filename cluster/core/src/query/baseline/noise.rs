//! The noise of a reading: how far chance alone moves a value and a moving mean.
//!
//! The model is a first-order autoregressive process. Successive readings of most sensors are correlated, so their mean varies more
//! than that of independent ones (Zhang: A statistical control chart for stationary process data, Technometrics 40, 1998).

use std::f32::consts::SQRT_2;

use minicbor::{Decode, Encode};

/// The estimates are averages over about this many readings.
const MEMORY_READINGS: u16 = 256;
/// The standard deviation of a normal distribution, divided by its mean absolute deviation.
const SIGMA_PER_DEVIATION: f32 = 1.2533;

/// Absolute differences rather than squares, so that a spike has little influence and nothing overflows.
#[derive(Debug, Clone, Copy, PartialEq, Default, Encode, Decode)]
pub(super) struct Noise {
    /// The mean distance of a value from the moving mean.
    #[n(0)]
    deviation: f32,
    /// The mean distance of a value from the one before.
    #[n(1)]
    change: f32,
}

impl Noise {
    /// `earlier`: the number of readings before this one, at least 1.
    pub(super) fn learn(&mut self, deviation: f32, change: f32, earlier: u16) {
        let readings = f32::from(earlier.min(MEMORY_READINGS));
        self.deviation += (deviation.abs() - self.deviation) / readings;
        self.change += (change.abs() - self.change) / readings;
    }

    /// The correlation of successive readings: 0 for white noise, nearly 1 for a smooth curve.
    pub(super) fn correlation(self) -> f32 {
        let if_independent = SQRT_2 * self.deviation;
        if self.change >= if_independent {
            return 0.0;
        }
        let ratio = self.change / if_independent;
        1.0 - ratio * ratio
    }

    /// The standard deviation of an exponential moving mean that gives the newest value this `weight`. With 1, that of a value.
    pub(super) fn sigma(self, weight: f32) -> f32 {
        let carried = self.correlation() * (1.0 - weight);
        let variance = weight / (2.0 - weight) * (1.0 + carried) / (1.0 - carried);
        SIGMA_PER_DEVIATION * self.deviation * variance.sqrt()
    }
}
