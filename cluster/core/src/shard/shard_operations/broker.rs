//! The broker's operations on a shard: both ends of the relay, timers, shared subscriptions, and the hints that find the device
//! of a token.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::broker::{RelayBatch, RelayNumber, Timer};
use crate::ids::{DeviceId, LogTime, Offset, ShardId};
use crate::mutants::{Mutation, is_planted};
use crate::operations::RunSessionTimer;
use crate::refusal::Refusal;
use crate::stream::Stream;

/// Appends the relay batches of another shard at their home, and drops those that it has seen.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Relay {
    #[n(0)]
    pub from: ShardId,
    /// Ascending. All earlier relay batches have been committed here.
    #[n(1)]
    pub relay_batches: Vec<(RelayNumber, RelayBatch)>,
}

impl ShardOperation for Relay {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        let relays = stream.relays();
        for (number, relay_batch) in &self.relay_batches {
            let mistake = if relay_batch.action.is_some() {
                Mutation::ActionTwice
            } else {
                Mutation::RelayedTwice
            };
            if !relays.has_received(self.from, *number) || is_planted(mistake) {
                relays.received.insert(self.from, *number);
                transaction.follow(&relay_batch.key, relay_batch.clone());
            }
        }
        Ok(())
    }
}

/// Deletes relay batches that their homes have committed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TrimOutboxes {
    #[n(0)]
    pub through: BTreeMap<ShardId, RelayNumber>,
}

impl ShardOperation for TrimOutboxes {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        for (home, outbox) in &mut stream.relays().outboxes {
            let after = outbox.trimmed;
            if let Some(through) = self.through.get(home).copied().filter(|it| *it > after) {
                outbox.trimmed = through;
                transaction.writes.push(ShardWrite::DropRelayBatches {
                    home: *home,
                    after,
                    through,
                });
            }
        }
        Ok(())
    }
}

/// Runs timers that the leader takes for due. The log's time decides, so a repeat changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RunTimers {
    #[n(0)]
    pub timers: Vec<Timer>,
}

impl ShardOperation for RunTimers {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        for timer in &self.timers {
            match timer {
                Timer::Session(id) => {
                    transaction.follow(id, RunSessionTimer);
                }
                Timer::Receipts(id) => {
                    transaction.writes.push(ShardWrite::ExpireReceipts(id, transaction.at));
                }
                Timer::Retained(topic) => {
                    transaction.writes.push(ShardWrite::ExpireRetained(topic, transaction.at));
                }
            }
        }
        Ok(())
    }
}

/// Notes which device has the token of a hash. The device's record decides whether that is still so.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PutHint {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub hash: [u8; 32],
    /// `None` deletes the hint.
    #[n(1)]
    pub device: Option<DeviceId>,
}

impl ShardOperation for PutHint {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::Hint(&self.hash, self.device.as_ref()));
        Ok(())
    }
}

/// Saves one record of a shared subscription.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SaveShare {
    /// The hash of the group's user, name and filter.
    #[n(0)]
    pub group: String,
    #[n(1)]
    pub record: ShareRecord,
}

/// `None` deletes a record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ShareRecord {
    #[n(0)]
    Cursor(#[n(0)] Option<Offset>),
    /// The id of a persistent member's session, and when that is expected to expire.
    #[n(1)]
    Member(#[n(0)] String, #[n(1)] Option<LogTime>),
}

impl ShardOperation for SaveShare {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::Share(self));
        Ok(())
    }
}
