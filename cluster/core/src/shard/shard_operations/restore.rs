//! Takes a shard and its devices through the stages of a restore.

use minicbor::{Decode, Encode};

use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::ids::{DeviceId, Offset, ShardCount};
use crate::operations::FollowRestore;
use crate::refusal::Refusal;
use crate::restore::{Floor, Restore, Restored};
use crate::stream::Stream;

/// The first step of a restore lets the shard's counters jump. A repeat, or a step of an earlier stage, changes nothing.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct AdvanceRestore {
    #[n(0)]
    pub restore: Restore,
    #[n(1)]
    pub shards: ShardCount,
    #[n(2)]
    pub devices: Vec<DeviceId>,
}

impl AdvanceRestore {
    fn renumber(&self, stream: &mut Stream) {
        let formerly_discarded = stream.restored.as_deref().and_then(Restored::discarded);
        let former = stream.restored.take().map(|it| (it.offsets, it.feedback));
        let (mut offsets, mut feedback) = former.unwrap_or_default();
        let (floor, of_devices) = (self.restore.shard_floor(), self.restore.device_floor());
        stream.next = Offset::new(offsets.jump(stream.next.get(), floor));
        stream.feedback.next = Offset::new(feedback.jump(stream.feedback.next.get(), floor));
        stream.retired = of_devices.lift(stream.retired);
        // The shards share the 31 bits of an action's id.
        let of_actions = Floor(of_devices.0 / u64::from(self.shards.get()));
        stream.actions = Some(of_actions.lift(stream.actions.unwrap_or(0).into()) as u32);
        stream.restored =
            Some(Box::new(Restored { last: self.restore, offsets, feedback, formerly_discarded }));
    }
}

/// A relay batch would get a new offset at its home, and so pass the hold. If the copy of the home lacks it, it was not acknowledged
/// when that copy was made.
fn drop_relay_batches(stream: &mut Stream, transaction: &mut Transaction<'_>) {
    let Some(relays) = &mut stream.broker else { return };
    for (home, outbox) in &mut relays.outboxes {
        let (after, through) = (outbox.trimmed, outbox.last);
        if after < through {
            outbox.trimmed = through;
            transaction.writes.push(ShardWrite::DropRelayBatches { home: *home, after, through });
        }
    }
}

impl ShardOperation for AdvanceRestore {
    type Answer = ();

    /// A full disk must not keep the hub closed.
    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        let restore = self.restore;
        match stream.restored.as_mut().filter(|it| it.last.at == restore.at) {
            Some(known) if known.last.stage > restore.stage => return Ok(()),
            Some(known) => known.last = restore,
            None => {
                self.renumber(stream);
                drop_relay_batches(stream, transaction);
                transaction.writes.push(ShardWrite::RenumberAudit(restore));
            }
        }
        for device in &self.devices {
            transaction.follow(device, FollowRestore { restore });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::RelayNumber;
    use crate::ids::ShardId;
    use crate::restore::{EARLIEST, Stage};

    #[test]
    fn a_discard_outlasts_later_restores() {
        let mut stream = Stream { next: Offset::new(5), ..Stream::default() };
        for (after_ms, discards_until) in [(1, Some(EARLIEST)), (2, None), (3, None)] {
            let restore =
                Restore { at: EARLIEST.plus_ms(after_ms), stage: Stage::Resumed, discards_until };
            let shards = ShardCount::new(2).expect("legal");
            let step = AdvanceRestore { restore, shards, devices: Vec::new() };
            assert_eq!(step.apply(&mut stream, &mut Transaction::default()), Ok(()));
            assert!(stream.has_discarded(Offset::new(4)) && !stream.has_discarded(Offset::new(5)));
        }
    }

    #[test]
    fn only_relay_batches_from_before_the_restore_are_dropped() {
        let mut stream = Stream::default();
        for (stage, last) in [(Stage::Renumbering, 5), (Stage::Paused, 9)] {
            stream.relays().outboxes.entry(ShardId::FIRST).or_default().last =
                RelayNumber::new(last);
            let restore = Restore { at: EARLIEST, stage, discards_until: None };
            let shards = ShardCount::new(2).expect("legal");
            let step = AdvanceRestore { restore, shards, devices: Vec::new() };
            assert_eq!(step.apply(&mut stream, &mut Transaction::default()), Ok(()));
            assert_eq!(stream.relays().outboxes[&ShardId::FIRST].trimmed.get(), 5);
        }
    }
}
