//! What a shard keeps of deleted devices and modules, so that a deletion can be undone (decision 83).
//!
//! These records are apart from the registry, so no login and no query finds them. The shard's leader expires them.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::alarm::Alarm;
use crate::device::Device;
use crate::ids::{DeviceId, GenerationId, LogTime, Offset};
use crate::shard::packed_twin::PackedTwin;

/// How many identities of one id a shard keeps, including the present one.
const GENERATIONS_MAX: usize = 4;
/// Beyond this, the oldest two of a device's [`FormerOffsets`] are joined.
const FORMER_RANGES_MAX: usize = 16;

/// The parts of the stream in which an id belonged to other identities than the present one, in ascending order.
pub type FormerOffsets = Vec<Range<Offset>>;

/// A deleted identity. One record has all of an id, the oldest first.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Deletion {
    #[n(0)]
    pub stamp: DeletionStamp,
    #[n(1)]
    pub device: Device,
    #[n(2)]
    pub twin: PackedTwin,
    /// The device of a module, or the gateway that a child had when it was deleted.
    #[n(3)]
    pub owner: Option<GenerationId>,
    /// It is a module that was deleted with its device, and comes back with it.
    #[n(4)]
    pub is_with_device: bool,
    /// The deletion has left a revoked registration.
    #[n(5)]
    pub has_revoked: bool,
    #[n(6)]
    pub former: FormerOffsets,
    /// `None`: no other identity has had the id since.
    #[n(7)]
    pub successor: Option<Successor>,
    /// The ended alarms of rules that have acted on it. Without their budgets, a rule could repeat a command after an undelete.
    #[n(8)]
    pub alarms: Option<Vec<Alarm>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DeletionStamp {
    #[n(0)]
    pub at: LogTime,
    /// The offset after the identity's last event. It identifies the deletion in its shard.
    #[n(1)]
    pub offset: Offset,
}

/// How another identity got the id of a deleted one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Successor {
    #[n(0)]
    Created,
    #[n(1)]
    Undeleted,
}

impl Deletion {
    /// Whether another identity with this id was undeleted instead. A repeated request must not reverse that choice.
    pub fn is_superseded(&self) -> bool {
        self.successor == Some(Successor::Undeleted)
    }

    /// The former offsets of the identity if it comes back at `next`.
    pub(crate) fn former_until(&self, next: Offset) -> FormerOffsets {
        let mut former = self.former.clone();
        former.extend(self.successor.map(|_| self.stamp.offset..next));
        if former.len() > FORMER_RANGES_MAX {
            let oldest = former.remove(0);
            former[0].start = oldest.start;
        }
        former
    }
}

/// Notes that a new identity has the id. The oldest deletion stays, because a gateway or a fleet creates a deleted device
/// again at once, and only the first has the history.
pub(crate) fn note_reuse(deletions: &mut Vec<Deletion>) {
    if deletions.len() >= GENERATIONS_MAX {
        deletions.remove(1);
    }
    for deletion in deletions {
        deletion.successor.get_or_insert(Successor::Created);
    }
}

/// A deletion with its approximate size in the store.
#[derive(Debug, Clone)]
pub struct Weighed {
    pub id: DeviceId,
    pub stamp: DeletionStamp,
    pub bytes: u64,
}

/// Sorts the deletions of a shard, the oldest first. Returns how many have expired, and how many more exceed the size limit.
pub fn expire(all: &mut [Weighed], before: LogTime, bytes_max: u64) -> (usize, usize) {
    all.sort_by_key(|it| it.stamp.offset);
    // Deletions before an old one are old, too, even if they have a wrong time in the future.
    let expired = all.iter().rposition(|it| it.stamp.at < before).map_or(0, |last| last + 1);
    let mut bytes = 0;
    let fitting = all[expired..].iter().rev().take_while(|it| {
        bytes += it.bytes;
        bytes <= bytes_max
    });
    (expired, all.len() - expired - fitting.count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Object;
    use crate::ids::Etag;
    use crate::testing::spec;
    use crate::twin::Twin;

    #[test]
    fn the_oldest_deletions_go_by_age_and_then_by_size() {
        let mut all = [(4, 40), (1, 9_999), (2, 20), (3, 30), (5, 50)].map(|(offset, at)| {
            let stamp = DeletionStamp { at: LogTime::new(at), offset: Offset::new(offset) };
            Weighed { id: DeviceId::smallest(), stamp, bytes: 10 }
        });
        assert_eq!(expire(&mut all, LogTime::new(20), 50), (0, 0));
        assert_eq!(expire(&mut all, LogTime::new(21), 50), (2, 0));
        assert_eq!(expire(&mut all, LogTime::new(21), 29), (2, 1));
    }

    fn deletion(offset: u64, successor: Option<Successor>) -> Deletion {
        let (at, empty) = (LogTime::new(0), Object::new());
        Deletion {
            stamp: DeletionStamp { at, offset: Offset::new(offset) },
            device: Device::new(DeviceId::smallest(), GenerationId::new(1), &spec(), 0, at),
            twin: PackedTwin::new(Twin::new(Etag::new(1), &empty, &empty, at).expect("legal")),
            owner: None,
            is_with_device: false,
            has_revoked: false,
            former: Vec::new(),
            successor,
            alarms: None,
        }
    }

    #[test]
    fn a_reused_id_keeps_its_first_and_its_last_two_deletions() {
        let mut all = vec![deletion(0, Some(Successor::Undeleted))];
        for offset in 1..=5 {
            all.push(deletion(offset, None));
            note_reuse(&mut all);
        }
        let kept: Vec<_> =
            all.iter().map(|it| (it.stamp.offset.get(), it.is_superseded())).collect();
        assert_eq!(kept, [(0, true), (4, false), (5, false)]);
        assert_eq!(all[2].successor, Some(Successor::Created));
    }

    #[test]
    fn beyond_sixteen_former_ranges_the_oldest_two_are_joined() {
        let range = |number: u64| Offset::new(10 * number)..Offset::new(10 * number + 5);
        for (last, first_end) in [(0, 5), (15, 5), (16, 15)] {
            let former = (0..last).map(range).collect();
            let reused = Deletion { former, ..deletion(10 * last, Some(Successor::Created)) };
            let all = reused.former_until(range(last).end);
            assert_eq!(all[0], Offset::new(0)..Offset::new(first_end));
            assert_eq!(all.last(), Some(&range(last)));
        }
    }
}
