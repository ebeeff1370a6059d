//! The member's side of shared subscriptions. For each filter and shard, a task asks the dispatcher and reports acknowledgements.
//!
//! The dispatcher is at the shard's leader. It gives the open messages of a member that leaves to the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::wire::selection::MemberPoll;
use drover_core::broker::topic::matches;
use drover_core::ids::{Offset, ShardId};
use drover_core::message::StoredMessage;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::allowance::Seats;
use super::filter::plain_filter;
use super::inbox::Inbox;
use super::item::{HUB, Item};
use super::retry::PAUSE;

/// A member asks at least this often. The dispatcher takes a much longer silence for its end.
const WAIT: Duration = Duration::from_secs(2);
/// When everything is acknowledged, a waiting request gets this long before a new one reports that.
const GRACE: Duration = Duration::from_millis(20);
/// A client that has open messages and acknowledges nothing for this long loses them, and is closed.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Open messages of a member for one filter and shard.
pub(super) const ROOM_MAX: u16 = 256;

/// The shared subscriptions of one connection.
#[derive(Debug)]
pub(super) struct Groups {
    intake: Arc<Intake>,
    memberships: BTreeMap<Arc<str>, Membership>,
}

/// Dispatched messages on their way to the subscriber.
#[derive(Debug)]
struct Intake {
    inbox: Arc<Inbox>,
    queue: Mutex<VecDeque<(Arc<Item>, Claim)>>,
    acknowledgements: AtomicU64,
    is_silent: AtomicBool,
}

/// Its drop makes the tasks leave the group.
#[derive(Debug)]
struct Membership {
    seats: Vec<(Arc<Seat>, JoinHandle<()>)>,
    _allowed: Seats,
}

/// A membership in one shard.
#[derive(Debug)]
struct Seat {
    filter: Arc<str>,
    offsets: Mutex<Offsets>,
    finished: Notify,
    leave: CancellationToken,
    keep_s: AtomicU32,
}

#[derive(Debug, Default)]
struct Offsets {
    holds: BTreeSet<Offset>,
    /// Not confirmed by the dispatcher yet.
    done: Vec<Offset>,
}

/// A message that was dispatched to this member. Unless it is finished, another member gets it later.
#[derive(Debug)]
pub(super) struct Claim {
    seat: Arc<Seat>,
    offset: Offset,
}

impl Claim {
    pub(super) fn filter(&self) -> &str {
        &self.seat.filter
    }

    pub(super) fn finish(self) {
        let mut offsets = self.seat.offsets.lock();
        offsets.holds.remove(&self.offset);
        offsets.done.push(self.offset);
        self.seat.finished.notify_one();
    }
}

impl Groups {
    pub(super) fn new(inbox: Arc<Inbox>) -> Self {
        let (queue, acknowledgements, is_silent) = Default::default();
        let intake = Arc::new(Intake { inbox, queue, acknowledgements, is_silent });
        Self { intake, memberships: BTreeMap::new() }
    }

    /// Begins to ask the dispatchers of these shards, each with its request.
    pub(super) fn join(
        &mut self,
        cluster: &Cluster,
        filter: &Arc<str>,
        polls: impl Iterator<Item = (ShardId, MemberPoll)>,
        allowed: Seats,
    ) {
        let mut seats = Vec::new();
        for (shard, poll) in polls {
            let (offsets, finished, leave) = Default::default();
            let (filter, keep_s) = (Arc::clone(filter), AtomicU32::new(poll.keep_s));
            let seat = Arc::new(Seat { filter, offsets, finished, leave, keep_s });
            let intake = Arc::clone(&self.intake);
            let member =
                Member { cluster: cluster.clone(), shard, poll, seat: Arc::clone(&seat), intake };
            seats.push((seat, tokio::spawn(member.run())));
        }
        self.memberships.insert(Arc::clone(filter), Membership { seats, _allowed: allowed });
    }

    /// Changes how long a group keeps its cursor after this member has left.
    pub(super) fn keep(&self, filter: &str, keep_s: u32) {
        for (seat, _) in self.memberships.get(filter).into_iter().flat_map(|it| &it.seats) {
            seat.keep_s.store(keep_s, Ordering::Relaxed);
        }
    }

    /// Leaves a group for good.
    pub(super) async fn quit(&mut self, filter: &str) {
        self.keep(filter, 0);
        let Some(membership) = self.memberships.remove(filter) else { return };
        membership.leave().await;
        self.intake.queue.lock().retain(|(_, claim)| claim.filter() != filter);
    }

    /// Leaves all groups. Their cursors are kept as long as the session is.
    pub(super) async fn close(self) {
        join_all(self.memberships.into_values().map(Membership::leave)).await;
    }

    pub(super) fn pop(&self) -> Option<(Arc<Item>, Claim)> {
        self.intake.queue.lock().pop_front()
    }

    /// Notes that the client has acknowledged something, or has taken a message at QoS 0.
    pub(super) fn note_progress(&self) {
        self.intake.acknowledgements.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn is_silent(&self) -> bool {
        self.intake.is_silent.load(Ordering::Relaxed)
    }
}

impl Membership {
    async fn leave(mut self) {
        self.seats.iter().for_each(|(seat, _)| seat.leave.cancel());
        join_all(self.seats.iter_mut().map(|(_, task)| task)).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.seats.iter().for_each(|(seat, _)| seat.leave.cancel());
    }
}

/// The task of a seat.
struct Member {
    cluster: Cluster,
    shard: ShardId,
    /// The parts of a request that last.
    poll: MemberPoll,
    seat: Arc<Seat>,
    intake: Arc<Intake>,
}

impl Member {
    async fn run(mut self) {
        let leave = self.seat.leave.clone();
        if leave.run_until_cancelled(self.until_silent()).await.is_some() {
            self.intake.is_silent.store(true, Ordering::Relaxed);
            self.intake.inbox.wake();
        }
        let last = MemberPoll { is_leaving: true, ..self.request() };
        if let Err(error) = self.cluster.poll_dispatcher(self.shard, last).await {
            debug!(shard = %self.shard, %error, "a member could not leave its group, and will time out");
        }
    }

    async fn until_silent(&mut self) {
        let (mut acknowledgements, mut active_at) = (0, Instant::now());
        while active_at.elapsed() < SILENCE_MAX {
            if self.held() >= self.poll.room as usize {
                timeout(WAIT, self.seat.finished.notified()).await.ok();
            }
            let now = self.intake.acknowledgements.load(Ordering::Relaxed);
            let is_active =
                std::mem::replace(&mut acknowledgements, now) != now || self.held() == 0;
            self.ask().await;
            if is_active {
                active_at = Instant::now();
            }
        }
    }

    fn held(&self) -> usize {
        self.seat.offsets.lock().holds.len()
    }

    fn request(&self) -> MemberPoll {
        let offsets = self.seat.offsets.lock();
        MemberPoll {
            keep_s: self.seat.keep_s.load(Ordering::Relaxed),
            done: offsets.done.clone(),
            holds: offsets.holds.iter().copied().collect(),
            ..self.poll.clone()
        }
    }

    async fn ask(&mut self) {
        let request = self.request();
        let (reported, has_room) =
            (request.done.len(), request.holds.len() < request.room as usize);
        let wait_ms = if has_room { WAIT.as_millis() as u32 } else { 0 };
        let answer = tokio::select! {
            biased;
            answer = self.cluster.poll_dispatcher(self.shard, MemberPoll { wait_ms, ..request }) => answer,
            () = self.until_all_finished(reported) => return,
        };
        match answer {
            Ok(dispatched) => {
                self.seat.offsets.lock().done.drain(..reported);
                self.poll.cursor = Some(dispatched.cursor);
                self.take(&dispatched.messages);
            }
            Err(error) => {
                debug!(shard = %self.shard, %error, "a member cannot reach its dispatcher, and will try again");
                sleep(PAUSE).await;
            }
        }
    }

    /// Completes when the dispatcher holds back messages only because it has not heard of the last acknowledgements.
    async fn until_all_finished(&self, reported: usize) {
        while self.held() > 0 || self.seat.offsets.lock().done.len() == reported {
            self.seat.finished.notified().await;
        }
        sleep(GRACE).await;
    }

    fn take(&self, messages: &[StoredMessage]) {
        let filter = plain_filter(&self.seat.filter);
        let item = if filter.starts_with(HUB) { Item::of_hub } else { Item::published };
        for stored in messages {
            // A new leader dispatches open messages again.
            if !self.seat.offsets.lock().holds.insert(stored.offset) {
                continue;
            }
            let claim = Claim { seat: Arc::clone(&self.seat), offset: stored.offset };
            match item(stored).filter(|item| matches(filter, &item.publication.topic)) {
                Some(item) => self.intake.queue.lock().push_back((item, claim)),
                None => claim.finish(),
            }
        }
        if !messages.is_empty() {
            self.intake.inbox.wake();
        }
    }
}
