//! The bodies of simulated devices: late samples in batches.

use drover_core::ids::LogTime;
use drover_core::readings::rollup::HOUR_MS;
use serde_json::json;

use super::clock::EPOCH_MS;

pub(super) const NAME: &str = "n";
/// Few enough that samples meet at the same time, and more than a day.
const QUARTER_HOURS: u64 = 200;

/// The body of a device that uses MQTT. `from` names the message.
pub(super) fn body(from: &str, sequence: u64) -> String {
    let samples = samples(sequence).map(|(time, value)| json!({ "ts": time.get(), NAME: value }));
    format!(r#"{{"from":"{from}","samples":{}}}"#, samples.collect::<serde_json::Value>())
}

/// The part of any device's body that names the message.
pub(super) fn from(body: &str) -> &str {
    body.split('"').nth(3).unwrap_or(body)
}

/// One to three samples from before the run, in no order.
pub(super) fn samples(sequence: u64) -> impl Iterator<Item = (LogTime, i64)> {
    (0..=sequence % 3).map(move |place| {
        let value = sequence * 3 + place;
        (LogTime::new(EPOCH_MS - value * 37 % QUARTER_HOURS * HOUR_MS / 4), value as i64)
    })
}
