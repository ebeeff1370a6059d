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
        let former = stream.restored.take().map(|it| (it.offsets, it.feedback));
        let (mut offsets, mut feedback) = former.unwrap_or_default();
        let (floor, of_devices) = (self.restore.shard_floor(), self.restore.device_floor());
        stream.next = Offset::new(offsets.jump(stream.next.get(), floor));
        stream.feedback.next = Offset::new(feedback.jump(stream.feedback.next.get(), floor));
        stream.retired = of_devices.lift(stream.retired);
        // The shards share the 31 bits of an action's id.
        let of_actions = Floor(of_devices.0 / u64::from(self.shards.get()));
        stream.actions = Some(of_actions.lift(stream.actions.unwrap_or(0).into()) as u32);
        stream.restored = Some(Box::new(Restored { last: self.restore, offsets, feedback }));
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
                transaction.writes.push(ShardWrite::RenumberAudit(restore));
            }
        }
        let follow = |device: &DeviceId| (device.clone(), FollowRestore { restore }.into());
        transaction.follows = self.devices.iter().map(follow).collect();
        Ok(())
    }
}
