//! I-42: a restored cluster has everything that was acknowledged before the backup began, and nothing that was sent after it
//! ended.
//!
//! A backup may contain some of what was sent while it was made. Such messages count as unanswered here, and the checks of the
//! other promises do the rest. Each restored stream must be the beginning of the original one, offset for offset. Mailboxes are
//! not checked. After that, the stream may go on with events of the restored cluster. Their offsets, and the versions of twins, must
//! be beyond all that the original cluster has issued.

use std::collections::BTreeMap;

use serde::Serialize;

use super::p1_telemetry::{self, Streams};
use super::{Violation, p2_twin};
use crate::history::{DeviceHistory, FinalTwin, GUEST, StoredCopy};

const INVARIANT: &str = "I-42 restored backups";

/// Begin and end of a backup, in milliseconds since the run began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    pub began_ms: u64,
    pub ended_ms: u64,
}

/// The contents of a restored cluster, and the violations found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Restored {
    /// Messages in its streams.
    pub messages: u64,
    /// Messages and patches that must be there, because they were acknowledged before the backup began.
    pub owed: u64,
    pub violations: Vec<Violation>,
}

/// Compares the restored data with the histories and with the streams of the original cluster.
pub fn check(
    histories: &[DeviceHistory],
    original: &Streams,
    taken: Taken,
    streams: &Streams,
    twins: &BTreeMap<String, FinalTwin>,
) -> Restored {
    let (streams, mut reused) = copied_streams(original, streams);
    let (streams, twins) = (&streams, &copied_twins(histories, twins, &mut reused));
    let histories: Vec<DeviceHistory> =
        histories.iter().map(|history| as_of(history, taken)).collect();
    let telemetry = p1_telemetry::check(&histories, streams);
    let patches = p2_twin::check(&histories, twins);
    let broken = telemetry.violations.into_iter().chain(patches.violations);
    let broken = broken.map(|Violation { invariant, subject, seen }| {
        Violation::new(INVARIANT, subject, format!("{invariant}: {seen}"))
    });
    Restored {
        messages: telemetry.stored,
        owed: telemetry.acknowledged + patches.acknowledged,
        violations: broken.chain(other_beginnings(original, streams)).chain(reused).collect(),
    }
}

/// The streams up to their jumps, and the items after those that do not belong there.
fn copied_streams(original: &Streams, streams: &Streams) -> (Streams, Vec<Violation>) {
    let (mut copied, mut violations) = (streams.clone(), Vec::new());
    for (shard, stream) in &mut copied {
        let end = original.get(shard).map_or(0, Vec::len) as u64;
        // The restored cluster has a life of its own: commands in its mailboxes expire, for example.
        let jump = stream.iter().position(|copy| copy.as_ref().is_ok_and(|it| it.offset >= end));
        let is_event = |it: &StoredCopy| it.device.starts_with(GUEST);
        let after = stream.split_off(jump.unwrap_or(stream.len()));
        for new in after.iter().filter(|copy| !copy.as_ref().is_ok_and(is_event)) {
            let seen = format!("{new:?} is a message after the end of the original");
            violations.push(Violation::new(INVARIANT, format!("shard {shard}"), seen));
        }
    }
    (copied, violations)
}

/// The twins with versions that fit their last patches. A version that has not jumped is a violation.
fn copied_twins(
    histories: &[DeviceHistory],
    twins: &BTreeMap<String, FinalTwin>,
    violations: &mut Vec<Violation>,
) -> BTreeMap<String, FinalTwin> {
    let mut copied = twins.clone();
    for DeviceHistory { device, patches, .. } in histories {
        let Some(twin) = copied.get_mut(device) else { continue };
        if patches.iter().any(|patch| patch.acked_version > Some(twin.version)) {
            let seen = format!("the versions after {} will be issued again", twin.version);
            violations.push(Violation::new(INVARIANT, device, seen));
        }
        let kept = patches.iter().filter(|patch| patch.number <= twin.last);
        twin.version = kept.filter_map(|patch| patch.acked_version).max().unwrap_or(1);
    }
    copied
}

/// A device's history, reduced to what the backup must or may contain.
fn as_of(history: &DeviceHistory, taken: Taken) -> DeviceHistory {
    let mut owed = history.clone();
    owed.transmissions.retain(|sent| sent.sent_ms <= taken.ended_ms);
    for sent in &mut owed.transmissions {
        sent.acked_ms = sent.acked_ms.filter(|acked| *acked < taken.began_ms);
    }
    owed.patches.retain(|patch| patch.sent_ms <= taken.ended_ms);
    // A device sends a patch only when it has the answer to the one before, or will never get it.
    let last = owed.patches.iter().rposition(|patch| patch.sent_ms < taken.began_ms);
    for patch in owed.patches.iter_mut().skip(last.unwrap_or(0)) {
        patch.acked_version = None;
    }
    owed.twin_reads.clear();
    owed
}

fn other_beginnings(original: &Streams, streams: &Streams) -> Vec<Violation> {
    let nothing = Vec::new();
    let differ = streams.iter().filter_map(|(shard, stream)| {
        let first = original.get(shard).unwrap_or(&nothing);
        let differs = |at: &usize| first.get(*at) != stream.get(*at);
        let at = (0..stream.len()).find(differs)?;
        let seen = format!("{:?} stands where there was {:?}", stream.get(at), first.get(at));
        Some(Violation::new(INVARIANT, format!("shard {shard} place {at}"), seen))
    });
    differ.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{PATCH_SLOTS, PatchAttempt, Transmission};

    const TAKEN: Taken = Taken { began_ms: 100, ended_ms: 200 };

    /// Messages 0 and 1 were acknowledged before the backup began. Message 2 was sent during the backup, and message 3 after it.
    /// The same holds for patches 1 to 4.
    fn history() -> DeviceHistory {
        let times = [(10, 20), (30, 40), (110, 120), (210, 220)];
        let transmissions = (0..).zip(times).map(|(sequence, (sent_ms, acked_ms))| Transmission {
            sequence,
            connection: 1,
            position: sequence as u32,
            sent_ms,
            acked_ms: Some(acked_ms),
        });
        let patches = (1..).zip([10, 30, 90, 210]).map(|(number, sent_ms)| PatchAttempt {
            number,
            sent_ms,
            acked_version: Some(number + 1),
        });
        DeviceHistory {
            device: "d".to_owned(),
            transmissions: transmissions.collect(),
            patches: patches.collect(),
            ..DeviceHistory::default()
        }
    }

    fn stream(sequences: &[u64]) -> Streams {
        let copy = |(offset, sequence): (u64, &u64)| {
            let (device, sequence, position) = ("d".to_owned(), *sequence, *sequence as u32);
            Ok(StoredCopy { offset, device, sequence, connection: 1, position })
        };
        BTreeMap::from([(0, (0..).zip(sequences).map(copy).collect())])
    }

    /// The twin after this many patches.
    fn twin(patches: u64) -> FinalTwin {
        let mut slots = vec![0; PATCH_SLOTS as usize];
        for number in 1..=patches {
            slots[number as usize] = number;
        }
        FinalTwin { version: 1_000, last: patches, slots }
    }

    fn broken(sequences: &[u64], patches: u64) -> Vec<String> {
        let twins = BTreeMap::from([("d".to_owned(), twin(patches))]);
        let original = stream(&[0, 1, 2, 3]);
        let found = check(&[history()], &original, TAKEN, &stream(sequences), &twins);
        found.violations.iter().map(ToString::to_string).collect()
    }

    fn one(broken: &[String], what: &str) {
        assert!(!broken.is_empty(), "it was not found");
        let all = |text: &String| text.starts_with(INVARIANT) && text.contains(what);
        assert!(broken.iter().all(all), "{broken:?}");
    }

    #[test]
    fn what_went_on_meanwhile_may_be_in_a_backup_or_not() {
        assert_eq!(broken(&[0, 1], 2), [""; 0]);
        assert_eq!(broken(&[0, 1, 2], 3), [""; 0]);
    }

    #[test]
    fn a_message_that_was_acknowledged_before_and_is_not_there_is_found() {
        one(&broken(&[0], 2), "I-1 not lost");
    }

    #[test]
    fn a_message_that_was_sent_after_the_end_is_found() {
        one(&broken(&[0, 1, 2, 3], 2), "I-4 no phantom");
    }

    #[test]
    fn a_patch_that_was_acknowledged_before_and_is_not_there_is_found() {
        let broken = broken(&[0, 1], 1);
        assert!(broken.iter().any(|text| text.contains("I-13 state")), "{broken:?}");
    }

    #[test]
    fn a_patch_that_was_sent_after_the_end_is_found() {
        let broken = broken(&[0, 1], 4);
        assert!(broken.iter().any(|text| text.contains("I-13 state")), "{broken:?}");
    }

    #[test]
    fn a_device_that_is_not_there_is_found() {
        let found =
            check(&[history()], &stream(&[0, 1]), TAKEN, &stream(&[0, 1]), &BTreeMap::new());
        assert!(found.violations.iter().any(|violation| violation.seen.contains("twin is gone")));
    }

    #[test]
    fn events_of_the_restored_cluster_may_follow_and_messages_may_not() {
        let twins = BTreeMap::from([("d".to_owned(), twin(2))]);
        let mut restored = stream(&[0, 1]);
        restored.entry(0).or_default().push(Ok(StoredCopy::foreign(1_000, "commands")));
        let check =
            |restored: &Streams| check(&[history()], &stream(&[0, 1, 2]), TAKEN, restored, &twins);
        assert!(check(&restored).violations.is_empty());
        let late = stream(&[0, 1, 2]).remove(&0).and_then(|mut all| all.pop());
        restored.entry(0).or_default().extend(late);
        assert!(!check(&restored).violations.is_empty());
    }

    #[test]
    fn a_reused_offset_or_version_is_found() {
        let twins = BTreeMap::from([("d".to_owned(), FinalTwin { version: 3, ..twin(2) })]);
        let mut restored = stream(&[0, 1]);
        restored.entry(0).or_default().push(Ok(StoredCopy::foreign(2, "commands")));
        let found = check(&[history()], &stream(&[0, 1, 2]), TAKEN, &restored, &twins).violations;
        assert!(found[0].seen.contains("stands where") && found[1].seen.contains("issued again"));
    }

    #[test]
    fn another_message_at_an_offset_than_where_it_was_copied_is_found() {
        let twins = BTreeMap::from([("d".to_owned(), twin(2))]);
        let mut original = stream(&[0, 1]);
        if let Some(Ok(copy)) = original.entry(0).or_default().last_mut() {
            copy.connection = 2;
        }
        let found = check(&[history()], &original, TAKEN, &stream(&[0, 1]), &twins);
        let found: Vec<String> = found.violations.iter().map(ToString::to_string).collect();
        one(&found, "shard 0 place 1");
    }
}
