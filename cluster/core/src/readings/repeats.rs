//! Recognises samples that a device sends again, as after a lost acknowledgement (`docs/decisions/0086`).
//!
//! A sample with its own time is a *repeat* if it equals the last one with the same time, topic and names. Only the last one is
//! compared, because "on, off, on" within one tick of a clock must end as "on".

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};

use super::samples::{Sample, TimeSource};
use super::visit;
use crate::ids::{LogTime, stable_hash};
use crate::json::render_value;

/// The system property of a message with repeats: for each sample `1` if it is one, else `0`. No device can set it.
pub const PROPERTY: &str = "drover-repeats";
/// Bodies with the same time that a connection tells apart without a search.
const BODIES_MAX: usize = 256;

/// The time of a sample, and hashes of the rest.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    pub time: LogTime,
    names: u64,
    values: u64,
}

impl Fingerprint {
    /// `None`: the sample has no time of its own.
    pub fn of(sample: &Sample, topic: &str) -> Option<Self> {
        (sample.source != TimeSource::Received).then(|| {
            let mut names = stable_hash(topic.bytes());
            visit(&sample.values, &mut |name, _| {
                names = chained(names, name.as_bytes());
                ControlFlow::Continue(())
            });
            let values = stable_hash(render_value(&sample.values).bytes());
            Self { time: sample.time, names, values }
        })
    }
}

fn chained(hash: u64, bytes: &[u8]) -> u64 {
    stable_hash(hash.to_le_bytes().into_iter().chain(bytes.iter().copied()))
}

/// For each time and set of names, a hash of the values in the last message that had them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct SentSamples(#[n(0)] BTreeMap<(LogTime, u64), u64>);

impl SentSamples {
    /// Whether a message has had the time and the names of this sample.
    pub fn has_like(&self, sample: &Fingerprint) -> bool {
        self.0.contains_key(&(sample.time, sample.names))
    }

    /// Adds the samples of the next message. Returns its [`PROPERTY`] if it has repeats.
    pub fn add(&mut self, samples: &[Option<Fingerprint>]) -> Option<String> {
        let mut places = BTreeMap::<(LogTime, u64), Vec<(usize, u64)>>::new();
        for (place, sample) in samples.iter().enumerate() {
            if let Some(Fingerprint { time, names, values }) = *sample {
                places.entry((time, names)).or_default().push((place, values));
            }
        }
        let mut marks: Vec<_> = samples.iter().map(Option::is_some).collect();
        for (key, mut alike) in places {
            alike.dedup_by_key(|(_, values)| *values);
            let all = alike.iter().fold(0, |all, (_, values)| chained(all, &values.to_le_bytes()));
            if self.0.insert(key, all) != Some(all) {
                for (place, _) in alike {
                    marks[place] = false;
                }
            }
        }
        marks.contains(&true).then(|| marks.iter().map(|it| if *it { '1' } else { '0' }).collect())
    }
}

/// The newest time of a connected device. Samples beyond it are new, so they need no search.
#[derive(Debug, Default)]
pub struct HighWaterMark {
    time: LogTime,
    /// Hashes of all bodies with that time. Empty if they are not known.
    bodies: Vec<u64>,
    /// Whether it covers the messages from before the connection.
    is_loaded: bool,
}

impl HighWaterMark {
    /// Notes the newest time that a search has found.
    pub fn load(&mut self, stored: LogTime) {
        self.advance(stored);
        self.is_loaded = true;
    }

    /// Notes a sample. Returns whether it is known to be new.
    pub fn advance(&mut self, time: LogTime) -> bool {
        let is_newer = time > self.time;
        if time >= self.time {
            self.time = time;
            self.bodies.clear();
        }
        is_newer && self.is_loaded
    }

    /// The same for a body that has only this time. The order of its members does not count.
    pub fn advance_with(&mut self, time: LogTime, body: &[u8]) -> bool {
        let members = body.split(|byte| matches!(*byte, b',' | b'{' | b'}' | b'[' | b']'));
        let hash = |member: &[u8]| stable_hash(member.iter().copied().filter(|byte| *byte > b' '));
        let hash = members.filter(|member| member.len() > 1).map(hash).fold(0, u64::wrapping_add);
        let is_another = time == self.time
            && (1..BODIES_MAX).contains(&self.bodies.len())
            && !self.bodies.contains(&hash);
        let is_new = is_another || self.advance(time);
        if is_new {
            self.bodies.push(hash);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readings::samples::{self, Envelope};

    #[test]
    fn a_repeat_equals_the_last_sample_with_its_time_and_names() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut sent = SentSamples::default();
        for (body, expected) in [
            (r#"{"ts":1,"a":5}"#, None),
            (r#"{"ts":1,"b":5}"#, None),
            (r#"{"a":5,"ts":1}"#, Some("1")),
            (r#"[{"ts":1,"a":5},{"ts":2,"a":5},{"ts":2,"a":5},{"a":5},{"a":5}]"#, Some("10100")),
            (r#"{"ts":2,"a":6}"#, None),
            (r#"{"ts":2,"a":5}"#, None),
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, None),
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, Some("11")),
        ] {
            let all = samples::of(body.as_bytes(), &envelope);
            let all: Vec<_> = all.iter().map(|sample| Fingerprint::of(sample, "")).collect();
            assert_eq!(sent.add(&all).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn only_a_later_time_or_another_body_needs_no_search() {
        let mut mark = HighWaterMark::default();
        assert!(!mark.advance(LogTime::new(1)));
        mark.load(LogTime::new(5));
        for (time, body, is_new) in [
            (5, "{a:1}", false),
            (6, "{a:1,b:2}", true),
            (6, "{a:2,b:1}", true),
            (6, "[{b: 2, a: 1}]", false),
            (4, "{a:3}", false),
            (7, "{a:1}", true),
            (7, "{a:1}\n", false),
        ] {
            assert_eq!(mark.advance_with(LogTime::new(time), body.as_bytes()), is_new, "{body}");
        }
    }
}
