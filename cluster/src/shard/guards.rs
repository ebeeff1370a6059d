//! Refuses messages whose repeats were marked before other samples of their device arrived (`docs/decisions/0086`).
//!
//! The proposer has one entry in flight. So when it forms the next one, the store has all earlier samples.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use drover_core::change::Refusal;
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::readings::repeats::Guard;
use drover_core::stream::Stream;

use crate::error::unreadable;
use crate::raft::group::Group;
use crate::shard::inbox::Proposal;
use crate::storage::repeats::{self, Since};
use crate::storage::{self, Storage, state};
use crate::wire::request::Failure;

/// Beyond this, all tickets are dropped. Each connection then searches once.
const TICKETS_MAX: usize = 1 << 18;

/// The [tickets](Guard::ticket) of one term, by the hash of their device. Two devices with the same hash only search more often.
#[derive(Debug, Default)]
pub(super) struct Tickets {
    term: u64,
    by_device: HashMap<u64, u64>,
}

/// An entry that is being formed.
struct Forming<'a> {
    storage: &'a dyn Storage,
    /// The last one that was read. Proposals are sorted by shard.
    stream: Option<(ShardId, Stream)>,
    /// The samples that it has so far, with the hashes of their devices.
    samples: Vec<(u64, RangeInclusive<LogTime>)>,
}

impl Tickets {
    /// Returns the proposals whose guards hold, and answers the others.
    pub(super) fn admit(
        &mut self,
        storage: &dyn Storage,
        group: &Group,
        term: u64,
        mut proposals: Vec<Proposal>,
    ) -> Vec<Proposal> {
        if self.term != term || self.by_device.len() >= TICKETS_MAX {
            *self = Self { term, by_device: HashMap::new() };
        }
        let mut entry = Forming { storage, stream: None, samples: Vec::new() };
        let mut failures = Vec::new();
        let is_refused = |proposal: &mut Proposal| {
            let failure = match self.check(&mut entry, proposal.shard, &proposal.guards) {
                Ok(true) => return false,
                Ok(false) => Failure::Refused(Refusal::HistoryChanged),
                Err(error) => unreadable(group, error),
            };
            failures.push(failure);
            true
        };
        let refused: Vec<_> = proposals.extract_if(.., is_refused).collect();
        for (proposal, failure) in refused.into_iter().zip(failures) {
            proposal.reply.fail(failure);
        }
        proposals
    }

    /// Adds the samples of a change to the entry, if all its guards hold.
    fn check(
        &mut self,
        entry: &mut Forming<'_>,
        shard: ShardId,
        guards: &[Guard],
    ) -> Result<bool, storage::Error> {
        let mut searches = Vec::new();
        for guard in guards {
            let hash = hash_of(guard);
            let Some(from) = guard.searched else {
                if self.by_device.get(&hash).is_none_or(|kept| Some(*kept) != guard.ticket) {
                    return Ok(false);
                }
                continue;
            };
            match entry.since(shard, guard, from)? {
                Since::Nothing => searches.push((hash, guard.ticket)),
                // The connection does not know the newest time.
                Since::OtherTimes => searches.push((hash, None)),
                Since::SameTimes => return Ok(false),
            }
        }
        for (hash, ticket) in searches {
            match ticket {
                Some(ticket) => self.by_device.insert(hash, ticket),
                None => self.by_device.remove(&hash),
            };
        }
        entry.samples.extend(guards.iter().map(|guard| (hash_of(guard), guard.times.clone())));
        Ok(true)
    }
}

fn hash_of(guard: &Guard) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&guard.device)
}

impl Forming<'_> {
    /// The samples that the store and this entry have from an offset on.
    fn since(
        &mut self,
        shard: ShardId,
        guard: &Guard,
        from: Offset,
    ) -> Result<Since, storage::Error> {
        let stream = match &mut self.stream {
            Some((read, stream)) if *read == shard => stream,
            other => &mut other.insert((shard, state::stream(self.storage, shard)?)).1,
        };
        let (hash, times) = (hash_of(guard), &guard.times);
        let formed = self.samples.iter().filter(|(device, _)| *device == hash).map(|(_, other)| {
            let overlaps = other.start() <= times.end() && times.start() <= other.end();
            if overlaps { Since::SameTimes } else { Since::OtherTimes }
        });
        Ok(formed.fold(repeats::since(self.storage, shard, stream, guard, from)?, Since::max))
    }
}
