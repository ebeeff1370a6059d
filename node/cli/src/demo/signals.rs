//! The readings of each model in the factory: what its device type says about them, and their course over time.

use std::f64::consts::TAU;

use serde_json::{Value, json};

/// Counters have counted since 2025 began.
const INSTALLED_MS: u64 = 1_735_689_600_000;

/// A reading that swings around a middle value.
#[derive(Debug)]
pub(super) struct Signal {
    pub(super) name: &'static str,
    label: &'static str,
    unit: &'static str,
    decimals: u8,
    middle: f64,
    swing: f64,
    /// Seconds from one peak to the next.
    period: f64,
    /// The reading is a total, and its growth per hour swings.
    is_counter: bool,
}

const fn signal(
    [name, label, unit]: [&'static str; 3],
    decimals: u8,
    [middle, swing, period]: [f64; 3],
) -> Signal {
    Signal { name, label, unit, decimals, middle, swing, period, is_counter: false }
}

pub(super) const MAST: &[Signal] =
    &[signal(["temperature", "Outside air", "°F"], 1, [41.0, 4.0, 7_000.0])];
pub(super) const COLD_ROOM: &[Signal] =
    &[signal(["temperature", "Temperature", "°C"], 1, [4.0, 2.0, 190.0])];
pub(super) const PUMP: &[Signal] = &[
    signal(["flow", "Flow", "m³/h"], 1, [42.0, 6.0, 310.0]),
    signal(["pressure", "Discharge pressure", "bar"], 2, [3.4, 0.3, 170.0]),
    signal(["vibration", "Bearing vibration", "mm/s"], 2, [2.1, 0.5, 47.0]),
];
pub(super) const TANK: &[Signal] = &[
    signal(["level", "Level", "%"], 1, [56.0, 31.0, 2_400.0]),
    signal(["temperature", "Temperature", "°C"], 1, [18.0, 2.5, 1_500.0]),
];
pub(super) const METER: &[Signal] = &[
    signal(["power", "Active power", "kW"], 1, [118.0, 34.0, 620.0]),
    Signal { is_counter: true, ..signal(["total", "Energy", "kWh"], 1, [118.0, 19.0, 86_400.0]) },
    signal(["voltage", "Voltage", "V"], 1, [231.0, 2.0, 90.0]),
];
pub(super) const GAS: &[Signal] = &[signal(["methane", "CH₄", "ppm"], 1, [4.0, 3.0, 260.0])];
pub(super) const BOILER: &[Signal] = &[
    signal(["steam", "Steam flow", "t/h"], 2, [7.2, 1.4, 540.0]),
    signal(["pressure", "Drum pressure", "bar"], 2, [9.8, 0.4, 130.0]),
];
pub(super) const LABELLER: &[Signal] =
    &[signal(["bottles", "Bottles", "1/min"], 0, [210.0, 10.0, 75.0])];
pub(super) const CAPPER: &[Signal] = &[signal(["torque", "Torque", "N·m"], 2, [1.8, 0.2, 37.0])];
pub(super) const SCALE: &[Signal] = &[signal(["weight", "Weight", "t"], 2, [21.0, 17.0, 400.0])];
pub(super) const CURTAIN: &[Signal] =
    &[signal(["speed", "Air speed", "m/s"], 1, [9.0, 0.7, 290.0])];
pub(super) const TRUCK: &[Signal] =
    &[signal(["temperature", "Cargo temperature", "°C"], 2, [3.6, 0.8, 210.0])];
pub(super) const OIL_TANK: &[Signal] = &[signal(["level", "Level", "%"], 1, [80.0, 11.0, 2_400.0])];
pub(super) const OIL_PUMP: &[Signal] = &[signal(["flow", "Flow", "m³/h"], 0, [150.0, 40.0, 310.0])];
pub(super) const FLOW_METER: &[Signal] =
    &[signal(["rate", "Flow", "m³/h"], 0, [150.0, 40.0, 310.0])];
pub(super) const TRANSMITTER: &[Signal] =
    &[signal(["ma", "Loop current", "mA"], 2, [9.0, 1.0, 170.0])];
pub(super) const TANKER: &[Signal] =
    &[signal(["volume", "Oil on board", "m³"], 1, [18.0, 12.0, 760.0])];

impl Signal {
    /// Its entry in a device type.
    pub(super) fn meaning(&self) -> Value {
        let Self { label, unit, decimals, is_counter, .. } = self;
        json!({ "label": label, "unit": unit, "decimals": decimals, "counter": is_counter })
    }

    /// The value after the demo has run for this long, or before it if that is negative. It swings fast, so that a viewer sees it move.
    pub(super) fn live(&self, age_s: f64, phase: f64) -> f64 {
        let turn = TAU * (age_s / self.period + phase);
        self.middle + self.swing * (0.8 * turn.sin() + 0.2 * (turn * 7.3).sin())
    }

    /// The value at a time long before the demo began. It follows the days, so that a chart of weeks has a shape.
    pub(super) fn past(&self, at_ms: u64, phase: f64) -> f64 {
        let wave = |period: f64| (TAU * (seconds(at_ms) / period + phase)).sin();
        let waves = 0.55 * wave(86_400.0) + 0.3 * wave(460_000.0) + 0.15 * wave(self.period * 1.13);
        self.middle + self.swing * waves
    }

    /// The value of a counter. It depends only on the time, so the live readings continue the history.
    pub(super) fn total(&self, at_ms: u64) -> Option<f64> {
        let (age, turn) = (seconds(at_ms), TAU / self.period);
        self.is_counter
            .then(|| (self.middle * age - self.swing * (age * turn).cos() / turn) / 3_600.0)
    }
}

#[expect(clippy::cast_precision_loss, reason = "a time has fewer than 52 bits")]
fn seconds(at_ms: u64) -> f64 {
    at_ms.saturating_sub(INSTALLED_MS) as f64 / 1_000.0
}

/// The course of a value that a controller switches between two limits. It moves `up` or `down` each second.
/// Returns the value `age_s` after it left the lower limit, and whether it rises.
pub(super) fn sawtooth(age_s: f64, [low, high]: [f64; 2], [up, down]: [f64; 2]) -> (f64, bool) {
    let (rising_s, falling_s) = ((high - low) / up, (high - low) / down);
    let age_s = age_s.rem_euclid(rising_s + falling_s);
    let is_rising = age_s < rising_s;
    (if is_rising { low + up * age_s } else { high - down * (age_s - rising_s) }, is_rising)
}

pub(super) fn rounded(value: f64) -> Value {
    json!((value * 100.0).round() / 100.0)
}
