//! Decides when a leader sends an append to a follower of a group of shards.
//!
//! An append costs both nodes their wake-ups and the follower an fsync, however few messages it has. So whatever no
//! acknowledgement waits for is held back for a moment, and sent together:
//!
//! - The commit index. The follower then applies several entries in one batch.
//! - The entries for a *spare* follower: one that has answered several times in a row when the others had formed a quorum already.
//!   It becomes *prompt* again as soon as the others answer later than it does, or lose their connection.
//!
//! To Raft this is only a slower network. A follower with subscribers is never spare, and learns of commits at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use drover_core::ids::ReplicaId;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::types::{Entry, EntryPayload, LogId, TypeConfig};

/// How long an append without entries is held back: a fraction of the shortest election time-out. Under load the next entries
/// bring the commit index earlier.
const COMMIT_NEWS_DELAY: Duration = Duration::from_millis(50);
/// How long a spare follower waits for an entry, and the least time between two commit indexes under load. If the prompt follower
/// stalls, acknowledgements take at most this much longer.
const DELAY: Duration = Duration::from_millis(10);
/// Held entries are sent at these limits. With fewer entries behind, a follower still counts as caught up.
const HELD_ENTRIES_MAX: usize = 16;
const HELD_BYTES_MAX: usize = 256 * 1024;
/// A follower is spare after this many late answers in a row.
const LATE_MIN: u32 = 4;
/// After this many it is prompt again, because it may have become the faster one.
const LATE_MAX: u32 = 256;

type Request = AppendEntriesRequest<TypeConfig>;

/// Whether the leader and the followers that pass a test are a quorum.
type IsQuorum = Box<dyn Fn(&dyn Fn(ReplicaId) -> bool) -> bool + Send + Sync>;

/// What the senders to the followers of one group share.
#[derive(Default)]
pub(super) struct Followers {
    is_quorum: OnceLock<IsQuorum>,
    /// The last index that each prompt follower has acknowledged.
    prompt: Mutex<BTreeMap<ReplicaId, u64>>,
    snapshots: Mutex<Vec<Weak<ReplicaId>>>,
}

impl fmt::Debug for Followers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Followers").field("prompt", &self.prompt).finish_non_exhaustive()
    }
}

impl Followers {
    /// Tells where the voters are published. Until then no follower is spare.
    pub(super) fn watch(&self, server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>) {
        let is_quorum: IsQuorum = Box::new(move |has| {
            let now = server.borrow_watched();
            let sets = now.membership_config.membership().get_joint_config();
            sets.iter().all(|voters| is_majority(voters, now.id, has))
        });
        self.is_quorum.set(is_quorum).ok();
    }

    /// The follower counts as receiving a snapshot until the result is dropped.
    pub(super) fn begin_snapshot(&self, follower: ReplicaId) -> Arc<ReplicaId> {
        let (in_flight, mut snapshots) = (Arc::new(follower), self.snapshots.lock());
        snapshots.retain(|earlier| earlier.strong_count() > 0);
        snapshots.push(Arc::downgrade(&in_flight));
        in_flight
    }

    pub(super) fn receives_snapshot(&self, follower: ReplicaId) -> bool {
        self.snapshots.lock().iter().filter_map(Weak::upgrade).any(|target| *target == follower)
    }

    /// Whether the leader has a quorum for this index with the other prompt followers.
    fn suffice(&self, prompt: &BTreeMap<ReplicaId, u64>, without: ReplicaId, index: u64) -> bool {
        let has = |other: ReplicaId| {
            other != without && prompt.get(&other).is_some_and(|last| *last >= index)
        };
        self.is_quorum.get().is_some_and(|is_quorum| is_quorum(&has))
    }
}

fn is_majority(
    voters: &BTreeSet<ReplicaId>,
    leader: ReplicaId,
    has: &dyn Fn(ReplicaId) -> bool,
) -> bool {
    voters.iter().filter(|voter| **voter == leader || has(**voter)).count() > voters.len() / 2
}

/// The pace of one replication stream.
pub(super) struct Pace {
    follower: ReplicaId,
    followers: Arc<Followers>,
    /// Whether subscribers read at the follower, according to its last answer.
    pub(super) has_readers: bool,
    /// Answers in a row that the quorum did not need.
    late: u32,
    /// The requests that are held back, as one, and when it must be sent.
    held: Option<(Request, Instant)>,
    /// The last commit index that was sent, and when.
    told: Option<(Option<LogId>, Instant)>,
}

impl Pace {
    pub(super) fn new(follower: ReplicaId, followers: Arc<Followers>) -> Self {
        Self { follower, followers, has_readers: false, late: 0, held: None, told: None }
    }

    /// Takes openraft's next request. Returns what must be sent now. openraft takes the answer to it for all that it includes.
    pub(super) fn take(&mut self, request: Request) -> Option<Request> {
        let delay = if request.entries.is_empty() { COMMIT_NEWS_DELAY } else { DELAY };
        let due = Instant::now() + delay;
        match &mut self.held {
            Some((held, until))
                if (held.vote, end(held)) == (request.vote, request.prev_log_id) =>
            {
                held.entries.extend(request.entries);
                held.leader_commit = request.leader_commit;
                *until = due.min(*until);
            }
            // The request does not continue the held one, so the two cannot be joined.
            Some(_) | None => {
                if let Some((before, _)) = self.held.replace((request, due)) {
                    return Some(before);
                }
            }
        }
        if self.may_wait() { None } else { self.release() }
    }

    fn may_wait(&self) -> bool {
        let entries = self.held.as_ref().map_or(&[][..], |(held, _)| &held.entries[..]);
        entries.is_empty()
            || self.late >= LATE_MIN
                && entries.len() < HELD_ENTRIES_MAX
                && entries.iter().map(bytes).sum::<usize>() < HELD_BYTES_MAX
                && self.followers.suffice(&self.followers.prompt.lock(), self.follower, 0)
    }

    /// When [`Self::release`] must be called.
    pub(super) fn due(&self) -> Option<Instant> {
        self.held.as_ref().map(|(_, due)| *due)
    }

    /// Returns the request that is held back.
    pub(super) fn release(&mut self) -> Option<Request> {
        let (mut request, _) = self.held.take()?;
        let now = Instant::now();
        // The commit of these entries will cause another request, which can bring the commit index.
        let is_followed = request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        match self.told {
            Some((commit, at)) if is_followed && !self.has_readers && now < at + DELAY => {
                request.leader_commit = commit;
            }
            Some(_) | None => self.told = Some((request.leader_commit, now)),
        }
        Some(request)
    }

    /// The follower has acknowledged the entries of one append.
    pub(super) fn acknowledged(&mut self, indexes: &RangeInclusive<u64>) {
        // One lock for the test and the change, so that two followers cannot each rely on the other.
        let mut prompt = self.followers.prompt.lock();
        let is_late = self.followers.suffice(&prompt, self.follower, *indexes.start());
        self.late = if is_late && !self.has_readers { (self.late + 1) % LATE_MAX } else { 0 };
        if self.late >= LATE_MIN {
            prompt.remove(&self.follower);
        } else {
            prompt.insert(self.follower, *indexes.end());
        }
    }
}

impl Drop for Pace {
    fn drop(&mut self) {
        self.followers.prompt.lock().remove(&self.follower);
    }
}

/// The last log id that the follower has if it accepts the request.
pub(super) fn end(request: &Request) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

fn bytes(entry: &Entry) -> usize {
    if let EntryPayload::Normal(proposal) = &entry.payload { proposal.0.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use drover_core::ids::NodeId;
    use drover_proto::record;

    use super::*;
    use crate::raft::types::{log_id, vote_from_record};

    /// The paces of a group whose first replicas are its voters. Replica 1 leads.
    fn paces<const FOLLOWERS: usize>(voters: usize) -> [Pace; FOLLOWERS] {
        let replicas: Vec<_> = (1..=9).map(|n| ReplicaId::first(NodeId::new(n, 0))).collect();
        let leader = replicas[0];
        let voters: BTreeSet<_> = replicas[..voters].iter().copied().collect();
        let is_quorum: IsQuorum = Box::new(move |has| is_majority(&voters, leader, has));
        let followers = Arc::new(Followers { is_quorum: is_quorum.into(), ..Followers::default() });
        std::array::from_fn(|place| Pace::new(replicas[place + 1], Arc::clone(&followers)))
    }

    /// An append of the entry with this index. All entries before it are committed.
    fn append(index: u64) -> Request {
        let before = Some(log_id(1, index - 1));
        let entries = vec![Entry { log_id: log_id(1, index), payload: EntryPayload::Blank }];
        let vote = vote_from_record(record::Vote::default());
        Request { vote, prev_log_id: before, entries, leader_commit: before }
    }

    /// The index before the entries, their number, and the commit index.
    fn shape(request: Option<Request>) -> Option<(u64, usize, u64)> {
        let request = request?;
        Some((request.prev_log_id?.index, request.entries.len(), request.leader_commit?.index))
    }

    /// Replicates ten entries; the followers answer in their order. Returns which of them hold the next entry back.
    fn spare<const FOLLOWERS: usize>(paces: &mut [Pace; FOLLOWERS]) -> [bool; FOLLOWERS] {
        for index in 1..=10 {
            for pace in &mut *paces {
                pace.acknowledged(&(index..=index));
            }
        }
        paces.each_mut().map(|pace| pace.take(append(11)).is_none())
    }

    #[tokio::test(start_paused = true)]
    async fn only_followers_that_the_quorum_does_not_need_are_spare() {
        assert_eq!(spare(&mut paces::<1>(2)), [false]);
        assert_eq!(spare(&mut paces::<2>(3)), [false, true]);
        assert_eq!(spare(&mut paces::<4>(5)), [false, false, true, true]);
        assert_eq!(spare(&mut paces::<2>(5)), [false, false], "two of five are down");
        let [voter, learner] = paces::<2>(2);
        assert_eq!(spare(&mut [learner, voter]), [false, false], "a learner replaces no voter");
        let [fast, mut read] = paces::<2>(3);
        read.has_readers = true;
        assert_eq!(spare(&mut [fast, read]), [false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_spare_follower_gets_its_entries_together_until_the_other_one_fails() {
        for is_disconnected in [false, true] {
            let mut paces = paces::<2>(3);
            assert_eq!(spare(&mut paces), [false, true]);
            let [fast, mut slow] = paces;
            assert_eq!(shape(slow.take(append(12))), None);
            assert_eq!(slow.due(), Some(Instant::now() + DELAY));
            assert_eq!(shape(slow.release()), Some((10, 2, 11)));
            if is_disconnected {
                drop(fast);
            } else {
                slow.acknowledged(&(11..=12));
            }
            assert!(slow.take(append(13)).is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_index_is_sent_at_intervals_and_after_the_last_entry() {
        let [mut pace] = paces::<1>(2);
        assert_eq!(shape(pace.take(append(1))), Some((0, 1, 0)));
        assert_eq!(shape(pace.take(append(2))), Some((1, 1, 0)));
        tokio::time::advance(DELAY).await;
        assert_eq!(shape(pace.take(append(3))), Some((2, 1, 2)));
        let committed = Request { leader_commit: Some(log_id(1, 4)), ..append(4) };
        assert_eq!(shape(pace.take(committed)), Some((3, 1, 4)), "no other request may follow");
        assert_eq!(shape(pace.take(append(5))), Some((4, 1, 4)));
        assert_eq!(shape(pace.take(Request { entries: Vec::new(), ..append(6) })), None);
        assert_eq!(pace.due(), Some(Instant::now() + COMMIT_NEWS_DELAY));
        assert_eq!(shape(pace.release()), Some((5, 0, 5)));
    }
}
