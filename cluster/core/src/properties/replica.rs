//! A model of the shell around apply.
//!
//! The shell around apply is modelled as storage and Raft promise it: an entry's records and its index are written together, and
//! an entry at or below the applied index is not applied again.

use std::collections::BTreeMap;
use std::iter;

use crate::change::{Batch, Change};
use crate::ids::{DeviceId, LogTime, Offset};
use crate::message::Item;
use crate::operations::DeviceChange;
use crate::shard::{Applied, Records, Stream};
use crate::shard_operations::ShardWrite;
use crate::testing::{apply_all, apply_stream};

/// A replica's state, as its storage has it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Replica {
    pub(super) records: BTreeMap<DeviceId, Records>,
    pub(super) stream: Stream,
    pub(super) stored: BTreeMap<Offset, Item>,
    pub(super) applied: usize,
}

impl Replica {
    /// Applies the entry that stands at `index`, unless it has been applied.
    pub(super) fn entry(&mut self, index: usize, batch: &Batch) -> Vec<Applied> {
        if index <= self.applied {
            return Vec::new();
        }
        self.applied = index;
        batch.changes.iter().map(|change| self.change(change, batch.at).0).collect()
    }

    /// The answer to the change itself, and the answers to the changes that follow from it.
    pub(super) fn change(
        &mut self,
        change: &Change,
        at: LogTime,
    ) -> (Applied, Vec<(DeviceId, Applied)>) {
        let first = self.stream.next;
        let (applied, follows) = match change {
            Change::Device(device, change) | Change::AuditedDevice(device, change, _) => {
                let mut all = apply_all(&mut self.records, &mut self.stream, device, change, at);
                let (_, applied) = all.remove(0);
                (applied, all)
            }
            Change::Stream(change) | Change::AuditedStream(change, _) => {
                let (applied, writes) = apply_stream(&mut self.stream, change);
                if let [ShardWrite::DropMessages(first)] = writes[..] {
                    self.stored.retain(|offset, _| *offset >= first);
                }
                let mut apply = |(device, change): &(DeviceId, DeviceChange)| {
                    apply_all(&mut self.records, &mut self.stream, device, change, at)
                };
                let follows = applied.follows.iter().flat_map(&mut apply).collect();
                (applied, follows)
            }
        };
        let all = iter::once(&applied).chain(follows.iter().map(|(_, applied)| applied));
        for (item, place) in all.flat_map(|applied| &applied.appended).zip(0..) {
            self.stored.insert(first.plus(place), item.clone());
        }
        (applied, follows)
    }

    pub(super) fn replay(&mut self, log: &[Batch]) {
        for (index, batch) in (1..).zip(log) {
            self.entry(index, batch);
        }
    }
}
