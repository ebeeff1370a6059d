//! The readings in live telemetry, for views. The node finds the samples, so a browser needs no parser for bodies and times.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use drover_cluster::wire::message::Content;
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use drover_core::message::Source;
use drover_core::readings::{self, Clock};
use drover_proto::admin::{Message, Property, Reading, SentReadings};

use super::convert;
use super::readings::clock;

/// Limits of one response. A view asks for a larger backlog in buckets.
const READINGS_MAX: usize = 2_000;
const BODY_BYTES_MAX: usize = 256 << 10;
const SENDERS_MAX: usize = 1_000;

/// Collects the readings of one response.
#[derive(Debug, Default)]
pub(super) struct Collector {
    /// By device and module, with the time of the sample that gave the clock.
    senders: BTreeMap<(String, String), (SentReadings, LogTime)>,
    readings: usize,
    body_bytes: usize,
}

impl Collector {
    /// Returns false if there is no room even for the name of the sender.
    pub(super) fn add(&mut self, message: Message) -> bool {
        let sender = (message.device_id, message.module_id);
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&sender) {
            return false;
        }
        let (sent, newest) = self.senders.entry(sender).or_default();
        if self.readings >= READINGS_MAX || self.body_bytes >= BODY_BYTES_MAX {
            sent.incomplete = true;
            return true;
        }
        self.body_bytes += message.body.len();
        let property = |Property { key, value }| (key, value);
        let system = message.system_properties.into_iter().map(property).collect();
        let content = Content { body: message.body.into(), system, application: Vec::new() };
        let (offset, received) = (message.offset, message.enqueued);
        let at = convert::required_time("enqueued", received).unwrap_or_default();
        // Only the hub's buckets say why a chart lacks a value.
        sent.incomplete |= content.system_property(readings::ranges::PROPERTY).is_some();
        for sample in content.samples(at, Source::Telemetry) {
            if sample.time >= *newest {
                let found = Clock { received: at, source: sample.source, claimed: sample.claimed };
                (sent.clock, *newest) = (Some(clock(found)), sample.time);
            }
            let time = Some(convert::timestamp(sample.time));
            readings::visit(&sample.values, &mut |name, value| {
                if self.readings >= READINGS_MAX {
                    sent.incomplete = true;
                    return ControlFlow::Break(());
                }
                self.readings += 1;
                let (name, value) = (name.to_owned(), render_value(value));
                sent.readings.push(Reading { name, time, value, offset, received });
                ControlFlow::Continue(())
            });
        }
        true
    }

    pub(super) fn into_vec(self) -> Vec<SentReadings> {
        let named =
            |((device_id, module_id), (sent, _))| SentReadings { device_id, module_id, ..sent };
        self.senders.into_iter().map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::DeviceClock;

    use super::*;

    #[test]
    fn readings_have_their_own_times_and_a_backlog_that_does_not_fit_says_so() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let message = |device: &str, ages_s: &[u64]| {
            let sample = |age_s: &u64| format!(r#"{{"ts":{},"t":1}}"#, NOW_MS - age_s * 1_000);
            let samples: Vec<_> = ages_s.iter().map(sample).collect();
            Message {
                device_id: device.to_owned(),
                enqueued: Some(convert::timestamp(LogTime::new(NOW_MS))),
                body: format!("[{}]", samples.join(",")).into(),
                ..Message::default()
            }
        };
        let mut collector = Collector::default();
        assert!(collector.add(message("pump", &[60, 3_600])));
        assert!(collector.add(message("truck", &[5; READINGS_MAX])));
        let [pump, truck] = <[_; 2]>::try_from(collector.into_vec()).expect("two senders");
        let times: Vec<_> = pump.readings.iter().filter_map(|it| Some(it.time?.seconds)).collect();
        assert_eq!(times, [1_799_999_940, 1_799_996_400]);
        let clock = DeviceClock { source: "body".to_owned(), offset_ms: Some(-60_000) };
        assert_eq!((pump.clock, pump.incomplete), (Some(clock), false));
        assert_eq!((truck.readings.len(), truck.incomplete), (READINGS_MAX - 2, true));
    }
}
