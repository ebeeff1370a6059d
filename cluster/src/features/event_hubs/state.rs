//! Who reads a shard for a consumer group, at whichever node (Azure Event Hubs: epoch receivers).
//!
//! Only the memory of the shard's leader has this table. A reader renews its lease every few seconds, and repeats when it
//! first got it. So a new leader rebuilds the table, and decides between two readers as the former one did. A lease only
//! prevents duplicates: no message is lost if two readers overlap.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{LogTime, ShardId};
use drover_core::stream::CONSUMER_GROUPS_MAX;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How often a lease is renewed.
pub(crate) const RENEWAL: Duration = Duration::from_secs(3);
/// A lease ends this long after its last renewal. That is enough for an election between two renewals.
const TERM: Duration = Duration::from_secs(7);
/// Readers without an epoch, for one group and shard (Azure Event Hubs: quotas).
const SHARED_MAX: usize = 5;

/// How a reader shares a shard with the others of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Access {
    /// With up to four others.
    #[n(0)]
    Shared,
    /// Alone. It displaces readers without an epoch, with a lower one, and earlier ones with the same.
    #[n(1)]
    Epoch(#[n(0)] i64),
    /// Alone, if nobody was there first.
    #[n(2)]
    First,
}

/// Why a reader has no lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(flat)]
pub enum Denial {
    #[n(0)]
    #[error(
        "a receiver with epoch {0} reads this partition: use that epoch or a higher one, or another consumer group"
    )]
    Displaced(#[n(0)] i64),
    #[n(1)]
    #[error(
        "at most {SHARED_MAX} receivers of a consumer group may read a partition: close one, or use another group"
    )]
    TooManyReaders,
    #[n(2)]
    #[error(
        "at most {CONSUMER_GROUPS_MAX} consumer groups may read a partition at the same time: close the receivers of one"
    )]
    TooManyGroups,
}

/// A request for a lease, or for its renewal.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Claim {
    #[n(0)]
    pub(crate) group: String,
    /// A random number.
    #[n(1)]
    pub(crate) reader: u64,
    #[n(2)]
    pub(crate) access: Access,
    /// When the lease was first granted; `None` in the first request.
    #[n(3)]
    pub(crate) since: Option<LogTime>,
}

/// A granted lease.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    reader: u64,
    access: Access,
    pub(crate) since: LogTime,
    until: Instant,
    pub(crate) displaced: Arc<Notify>,
}

impl Holder {
    /// Of two readers, the one with the higher rank stays.
    fn rank(&self) -> Option<(i64, LogTime, u64)> {
        let Access::Epoch(epoch) = self.access else { return None };
        Some((epoch, self.since, self.reader))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Leases(Mutex<BTreeMap<ShardId, BTreeMap<String, Vec<Holder>>>>);

impl Leases {
    /// Grants or renews a lease.
    pub(crate) fn claim(
        &self,
        shard: ShardId,
        claim: &Claim,
        (now, time): (Instant, LogTime),
    ) -> Result<Holder, Denial> {
        let Claim { ref group, reader, access, since } = *claim;
        let mut shards = self.0.lock();
        let groups = shards.entry(shard).or_default();
        groups.retain(|_, holders| {
            holders.retain(|holder| holder.until > now && holder.reader != reader);
            !holders.is_empty()
        });
        let counted = groups.values().filter(|holders| holders[0].access != Access::First).count();
        if access != Access::First && !groups.contains_key(group) && counted >= CONSUMER_GROUPS_MAX
        {
            return Err(Denial::TooManyGroups);
        }
        let others = groups.entry(group.clone()).or_default();
        let after_all = others.iter().map(|other| other.since.plus_ms(1)).fold(time, LogTime::max);
        let (since, until) = (since.unwrap_or(after_all), now + TERM);
        let holder = Holder { reader, access, since, until, displaced: Arc::default() };
        let strongest = others.iter().filter_map(Holder::rank).max();
        if let Some((epoch, ..)) = strongest.filter(|_| strongest > holder.rank()) {
            return Err(Denial::Displaced(epoch));
        }
        match access {
            Access::Shared if others.len() >= SHARED_MAX => return Err(Denial::TooManyReaders),
            Access::First if !others.is_empty() => return Err(Denial::TooManyReaders),
            Access::Epoch(_) => others.drain(..).for_each(|other| other.displaced.notify_one()),
            Access::Shared | Access::First => {}
        }
        others.push(holder.clone());
        Ok(holder)
    }

    pub(crate) fn release(&self, shard: ShardId, reader: u64) {
        let mut shards = self.0.lock();
        for holders in shards.get_mut(&shard).into_iter().flat_map(BTreeMap::values_mut) {
            holders.retain(|holder| holder.reader != reader);
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_core::ids::ShardCount;
    use futures::FutureExt as _;

    use super::*;

    fn shard() -> ShardId {
        ShardId::new(0, ShardCount::new(1).expect("a count")).expect("a shard")
    }

    fn claim(reader: u64, access: Access) -> Claim {
        Claim { group: "$default".to_owned(), reader, access, since: None }
    }

    fn at(start: Instant, seconds: u64) -> (Instant, LogTime) {
        (start + Duration::from_secs(seconds), LogTime::new(seconds * 1000))
    }

    #[test]
    fn of_two_equal_epochs_the_later_one_stays_also_at_a_new_leader() {
        let (leases, now) = (Leases::default(), at(Instant::now(), 0));
        let first = leases.claim(shard(), &claim(9, Access::Epoch(0)), now).expect("free");
        let second = leases.claim(shard(), &claim(1, Access::Epoch(0)), now).expect("equal");
        assert!(first.displaced.notified().now_or_never().is_some());
        let renew = |leases: &Leases, holder: &Holder| {
            let claim = Claim { since: Some(holder.since), ..claim(holder.reader, holder.access) };
            leases.claim(shard(), &claim, now).map(drop)
        };
        for leases in [leases, Leases::default()] {
            assert_eq!(renew(&leases, &second), Ok(()));
            assert_eq!(renew(&leases, &first), Err(Denial::Displaced(0)));
        }
    }

    #[test]
    fn a_lease_keeps_weaker_readers_out_until_it_ends() {
        let (leases, start) = (Leases::default(), Instant::now());
        let ask = |reader, access, seconds| {
            leases.claim(shard(), &claim(reader, access), at(start, seconds)).map(drop)
        };
        assert_eq!(ask(0, Access::Epoch(2), 0), Ok(()));
        assert_eq!(ask(1, Access::Epoch(1), 6), Err(Denial::Displaced(2)));
        assert_eq!(ask(1, Access::Shared, 6), Err(Denial::Displaced(2)));
        assert!((1..=5).all(|reader| ask(reader, Access::Shared, 7).is_ok()));
        assert_eq!(ask(6, Access::Shared, 7), Err(Denial::TooManyReaders));
        assert_eq!(ask(5, Access::Shared, 8), Ok(()), "a renewal takes no further place");
        leases.release(shard(), 5);
        assert_eq!(ask(6, Access::Shared, 8), Ok(()));
        assert_eq!(ask(7, Access::First, 8), Err(Denial::TooManyReaders));
    }

    #[test]
    fn groups_are_limited_and_the_queues_of_the_hub_do_not_count() {
        let (leases, now) = (Leases::default(), at(Instant::now(), 0));
        let ask = |number: u64, access| {
            let claim = Claim { group: number.to_string(), ..claim(number, access) };
            leases.claim(shard(), &claim, now).map(drop)
        };
        assert_eq!(ask(100, Access::First), Ok(()));
        assert!((0..20).all(|number| ask(number, Access::Shared).is_ok()));
        assert_eq!(ask(20, Access::Shared), Err(Denial::TooManyGroups));
        assert_eq!(ask(101, Access::First), Ok(()));
    }
}
