//! Recognises samples that a device sends again, as after a lost acknowledgement (`docs/decisions/0086`).
//!
//! A sample with its own time is a *repeat* if it equals the last one with the same time, topic and names. Only the last one is
//! compared, because "on, off, on" within one tick of a clock must end as "on".

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};

use minicbor::{Decode, Encode};

use super::samples::{Sample, TimeSource};
use super::visit;
use crate::ids::{DeviceId, LogTime, Offset, stable_hash};
use crate::json::render_value;

/// The system property of a message with repeats: for each sample `1` if it is one, else `0`. No device can set it.
pub const PROPERTY: &str = "drover-repeats";
/// Samples with the same time that a connection tells apart without a search.
const TIES_MAX: usize = 16_384;

/// For each time, hashes of the topic and names of its samples.
pub type Sought = BTreeMap<LogTime, BTreeSet<u64>>;

/// The time of a sample, and hashes of the rest.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    pub time: LogTime,
    /// It covers the topic, too.
    pub names: u64,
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

/// The condition under which the marks of a device's messages hold. The shard's leader checks it just before it proposes them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Guard {
    #[n(0)]
    pub device: DeviceId,
    /// From the first through the last sample.
    #[n(1)]
    pub times: RangeInclusive<LogTime>,
    /// The end of the stream at the search. No later message of the device may have samples of these times.
    ///
    /// `None`: a connection knows that the samples are new. The leader must still have its `ticket` then.
    #[n(2)]
    pub searched: Option<Offset>,
    /// A random number that names a connection's last search. The leader keeps it until another sender gives the device samples.
    #[n(3)]
    pub ticket: Option<u64>,
}

/// The newest time of a connected device. Samples beyond it are new, so they need no search.
#[derive(Debug, Default)]
pub struct HighWaterMark {
    time: LogTime,
    /// Hashes of all samples with that time. Empty if they are not known.
    ties: BTreeSet<u64>,
    /// Whether two samples of the connection have had the same time. Until then, none is hashed.
    has_ties: bool,
    /// See [`Guard::ticket`]. `None`: the mark does not cover what others have sent.
    pub ticket: Option<u64>,
}

impl HighWaterMark {
    /// Notes the newest time that a search has found.
    pub fn load(&mut self, stored: LogTime, ticket: u64) {
        if stored >= self.time {
            self.time = stored;
            self.ties.clear();
        }
        self.ticket = Some(ticket);
    }

    /// Notes a message with only this time, if that is known to be new without parsing it.
    pub fn advance_unparsed(&mut self, time: LogTime) -> bool {
        let is_new = time > self.time && !self.has_ties;
        if is_new {
            self.time = time;
        }
        is_new
    }

    /// Notes a sample with its own time. Returns whether it differs from all that the mark covers.
    pub fn advance(&mut self, sample: &Sample, topic: &str) -> bool {
        let is_newer = sample.time > self.time;
        self.has_ties |= sample.time == self.time;
        if is_newer {
            self.time = sample.time;
            self.ties.clear();
        } else if sample.time < self.time || !(1..TIES_MAX).contains(&self.ties.len()) {
            return false;
        }
        let print = self.has_ties.then(|| Fingerprint::of(sample, topic)).flatten();
        print.map_or(is_newer, |it| self.ties.insert(chained(it.names, &it.values.to_le_bytes())))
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
    fn only_a_later_time_or_another_sample_needs_no_search() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let are_new = |mark: &mut HighWaterMark, bodies: &[&str]| {
            let all = bodies.iter().flat_map(|body| samples::of(body.as_bytes(), &envelope));
            all.map(|sample| if mark.advance(&sample, "") { 'y' } else { 'n' }).collect::<String>()
        };
        let mut mark = HighWaterMark::default();
        mark.load(LogTime::new(5_000), 1);
        let unparsed = [5_000, 6_000, 6_000].map(|ms| mark.advance_unparsed(LogTime::new(ms)));
        assert_eq!((unparsed, mark.ticket), ([false, true, false], Some(1)));
        let first_tie = [r#"{"ts":7,"a":1}"#, r#"{"ts":7,"a":2}"#, r#"{"ts":7,"a":3}"#];
        assert_eq!(are_new(&mut mark, &first_tie), "ynn");
        assert!(!mark.advance_unparsed(LogTime::new(8_000)), "its samples must be hashed");
        let ties = [
            r#"{"ts":8,"a":1}"#,
            r#"{"ts":8,"a":2}"#,
            r#"[{"ts":8,"b":2},{"values":{"a":1},"ts":8}]"#,
            r#"{"ts":4,"a":9}"#,
        ];
        assert_eq!(are_new(&mut mark, &ties), "yyynn");
        mark.load(LogTime::new(7_999), 2);
        assert_eq!(are_new(&mut mark, &[r#"{"ts":8,"a":3}"#]), "y");
        mark.load(LogTime::new(8_000), 3);
        assert_eq!(
            are_new(&mut mark, &[r#"{"ts":8,"a":4}"#]),
            "n",
            "another sender may have had it"
        );
    }
}
