//! The proposer: the one way into a group's log for all its shards. It decides order, batches and time stamps.
//!
//! One entry is in flight at a time. Requests that arrive meanwhile go into the next one together. Each entry is stamped with the
//! cluster's time; until that is known, nothing is proposed. Outcomes go to the callers and effects to the actors of the shards,
//! in the order of the log. A shard's actor gets its message first, so that it knows the address of a new connection before the
//! device can send anything.
//!
//! A former leader still finds out what became of its last entry. So the devices with messages in it keep their connections.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use drover_core::change::{Done, Effect};
use drover_core::event::{Event, Happened};
use drover_core::ids::{DeviceId, LogTime, NodeId, ShardId};
use drover_core::level::FeatureLevel;
use drover_core::message::{Source, Sources};
use drover_core::mutants::{Mutation, is_planted};
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use crate::apply::response::Applied;
use crate::clock::Clock;
use crate::metrics;
use crate::raft::group::Group;
use crate::raft::{Error, Response};
use crate::sessions::live::LiveHub;
use crate::shard::batching::{DELAYED_MAX, Pause, count_urgent, delayed_until, gather};
use crate::shard::guards;
use crate::shard::inbox::{Connected, Growth, Proposal, ShardMsg};
use crate::shard::mutant::{acknowledge_early, connect_early};
use crate::shard::queue::{Queue, redirect};
use crate::shard::reply::Proposed;
use crate::shard::shared::Shared;
use crate::wire::batch::encode_batch;
use crate::wire::request::Failure;

/// How long a former leader waits for the outcome of its last entry. With contact, it learns that right after the election.
const LAST_ENTRY_MAX: Duration = Duration::from_secs(3);

pub(super) struct Proposer {
    pub(super) group: Group,
    /// The shard after which the group is named.
    pub(super) first: ShardId,
    pub(super) queue: Arc<Queue>,
    pub(super) owners: Owners,
    pub(super) shared: Arc<Shared>,
}

/// The receivers of each shard's effects. A shard stays listed after a split, because an earlier entry may still be in flight.
pub(super) type Owners = Arc<Mutex<BTreeMap<ShardId, Owner>>>;

pub(super) struct Owner {
    pub(super) actor: ActorRef<ShardMsg>,
    /// The end of the stream, for readers that wait for more.
    pub(super) growth: watch::Sender<Growth>,
}

/// The callers of one shard's changes in an entry, in the order of those changes.
struct Callers {
    shard: ShardId,
    replies: Vec<Proposed>,
    /// The changes that open a connection, by their positions.
    connects: Vec<(usize, (DeviceId, NodeId))>,
}

impl Proposer {
    /// Runs until the queue is closed.
    pub(super) async fn run(self) {
        let (mut leadership, mut is_time_known) =
            (self.group.leadership(), self.shared.clock.is_settled());
        let (mut waiting, mut last) = (Vec::new(), LogTime::new(0));
        while !self.queue.is_closed() {
            if waiting.is_empty() {
                self.queue.until(1, None).await;
            }
            waiting.extend(self.queue.take());
            let now = *leadership.borrow();
            if !now.serving {
                redirect(std::mem::take(&mut waiting), now.leader);
            } else if let Some(due) = delayed_until(&waiting) {
                let more = self.queue.until(DELAYED_MAX - waiting.len(), Some(due));
                // A lazy change must not wait into a later term.
                tokio::select! {
                    biased;
                    _ = timeout_at(due, more) => {}
                    Ok(_) = leadership.wait_for(|now| !now.serving) => {}
                }
            } else if *is_time_known.borrow() {
                last = last.followed_by(self.shared.clock.now());
                self.commit(&mut waiting, last, now.term).await;
            } else {
                tokio::select! {
                    biased;
                    _ = is_time_known.wait_for(|is_known| *is_known) => {}
                    _ = leadership.wait_for(|now| !now.serving) => {}
                }
            }
        }
        redirect(waiting, None);
    }

    /// Proposes the next entry, answers its callers, and pauses if that makes the next one cheaper.
    async fn commit(&self, waiting: &mut Vec<Proposal>, at: LogTime, term: u64) {
        let proposals = gather(waiting, &self.shared.config.limits);
        let proposals = self.refuse_if_full(guards::once(&self.group, self.first, proposals));
        let mut proposals = guards::admit(&*self.shared.storage, &self.group, term, proposals);
        let (changes, proposed) = (proposals.len(), Instant::now());
        if changes == 0 {
            return;
        }
        let keeps_tags = proposals.iter().any(|it| it.may_retag)
            && self.shared.check_level(FeatureLevel::THIRD).is_ok();
        let encoded = proposals.iter().map(|it| (it.shard, &it.change));
        let ids: Vec<_> = proposals.iter().map(|it| Some(it.attempt?.id)).collect();
        let ids = ids.iter().any(Option::is_some).then_some(&ids[..]);
        let entry = encode_batch(at, self.first, encoded, keeps_tags.then_some(true), ids);
        metrics::entry_proposed(changes, entry.len());
        self.shared.proposed.fetch_add(changes as u64, Ordering::Relaxed);
        self.plant_mistakes(&mut proposals);
        let urgent = count_urgent(&proposals);
        let latches: Vec<_> = proposals.iter_mut().filter_map(|it| it.latches.take()).collect();
        let callers = callers_of(proposals);
        let mut leadership = self.group.leadership();
        let mut in_flight = Box::pin(self.group.clone().propose_in_term(entry));
        let result = tokio::select! {
            biased;
            result = &mut in_flight => Some(result),
            _ = leadership.wait_for(|now| !now.serving || now.term != term) => None,
        };
        // The entry is applied, or this node no longer serves.
        drop(latches);
        let Some(result) = result else {
            tokio::spawn(finish_late(in_flight, callers, self.shared.live.clone()));
            return;
        };
        let took = proposed.elapsed();
        metrics::entry_committed(took);
        // Counted before the answers, which bring new requests.
        waiting.extend(self.queue.take());
        self.finish(callers, result);
        let pause = Pause::in_overload(self.shared.flow_control.queue_delay(), waiting.len(), took)
            .or_else(|| Pause::after(urgent, waiting.len(), took));
        if let Some(Pause { changes, limit }) = pause {
            timeout(limit, self.queue.until(changes, None)).await.ok();
        }
    }

    fn plant_mistakes(&self, proposals: &mut [Proposal]) {
        for of_shard in proposals.chunk_by_mut(|one, other| one.shard == other.shard) {
            let shard = of_shard[0].shard;
            if is_planted(Mutation::AcknowledgeBeforeCommit)
                && let Some(group) = self.group.shard(shard)
            {
                let end = *group.stream_end().borrow();
                acknowledge_early(of_shard, end);
            }
            if is_planted(Mutation::EpochInMemory) {
                connect_early(of_shard, &*self.shared.storage, shard);
            }
        }
    }

    /// If a disk that the group needs is full, refuses changes that need room, before the store fails. Changes that free room are accepted.
    fn refuse_if_full(&self, proposals: Vec<Proposal>) -> Vec<Proposal> {
        let own = self.full().map(|free_bytes| (self.shared.config.node, free_bytes));
        let full = own.or_else(|| self.shared.peers.disks().needed(self.group.id()));
        let Some((node, free_bytes)) = full else { return proposals };
        let (kept, refused): (Vec<_>, Vec<_>) =
            proposals.into_iter().partition(|proposal| proposal.frees);
        for proposal in refused {
            metrics::refused("disk_full");
            proposal.reply.fail(Failure::DiskFull { node: node.to_string(), free_bytes });
        }
        kept
    }

    fn full(&self) -> Option<u64> {
        match self.shared.storage.usage() {
            Ok(usage) => usage.is_full().then_some(usage.free_bytes),
            Err(error) => {
                // If the disk has failed, the next write shows it.
                warn!(%error, "the free space of the disk is unknown");
                None
            }
        }
    }

    fn finish(&self, callers: Vec<Callers>, result: Result<Response, Error>) {
        match result {
            Ok(Response::Shards(parts)) => {
                for (callers, applied) in callers.into_iter().zip(parts) {
                    match applied {
                        Some(applied) => self.hand_out(callers, applied),
                        None => callers.redirect(None),
                    }
                }
            }
            Err(Error::NotLeader { leader }) => {
                for callers in callers {
                    callers.redirect(leader);
                }
            }
            // Dropping the replies answers that the outcome is unknown.
            Ok(_) | Err(_) => {}
        }
    }

    fn hand_out(&self, callers: Callers, Applied { outcomes, mut effects }: Applied) {
        let connected = |(position, (device, node)): (usize, _)| match outcomes.get(position)? {
            Ok(Done::Connected(done)) => Some(Connected { device, node, epoch: done.epoch }),
            Ok(_) | Err(_) => None,
        };
        let connected: Vec<_> = callers.connects.into_iter().filter_map(connected).collect();
        if let Some(Owner { actor, growth }) = self.owners.lock().get(&callers.shard) {
            let wanted = self.shared.live.wanted();
            growth.send_if_modified(|growth| {
                let before = *growth;
                effects.retain(|effect| note(&self.shared, effect, growth, wanted));
                *growth != before
            });
            if !connected.is_empty() || !effects.is_empty() {
                // If the actor has stopped, nothing is performed; its successor derives the effects again from the state.
                drop(actor.send_message(ShardMsg::Committed { connected, effects }));
            }
        }
        for (reply, outcome) in callers.replies.into_iter().zip(outcomes) {
            reply.answer(outcome.map_err(Failure::Refused));
        }
    }
}

impl Drop for Proposer {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Callers {
    /// Nothing was applied: the shard has another leader, or has moved to another group.
    fn redirect(self, leader: Option<NodeId>) {
        for reply in self.replies {
            reply.answer(Err(Failure::NotLeader { leader }));
        }
    }

    /// Answers only telemetry. Other changes have effects, which a former leader does not perform, so their outcomes stay unknown.
    fn acknowledge_messages(self, applied: Applied, live: &LiveHub) {
        for (reply, outcome) in self.replies.into_iter().zip(applied.outcomes) {
            if let Ok(Done::Appended(appended)) = outcome {
                live.appended(self.shard, appended.first, appended.count);
                reply.answer(Ok(Done::Appended(appended)));
            }
        }
    }
}

/// Answers the callers of an entry that was in flight when this node stopped serving.
async fn finish_late(
    in_flight: impl Future<Output = Result<Response, Error>>,
    callers: Vec<Callers>,
    live: LiveHub,
) {
    match timeout(LAST_ENTRY_MAX, in_flight).await {
        Ok(Ok(Response::Shards(parts))) => {
            for (callers, applied) in callers.into_iter().zip(parts) {
                match applied {
                    Some(applied) => callers.acknowledge_messages(applied, &live),
                    None => callers.redirect(None),
                }
            }
        }
        Ok(Err(Error::NotLeader { leader })) => {
            for callers in callers {
                callers.redirect(leader);
            }
        }
        // Dropping the replies answers that the outcome is unknown.
        Ok(_) | Err(_) => {}
    }
}

fn callers_of(proposals: Vec<Proposal>) -> Vec<Callers> {
    let mut all: Vec<Callers> = Vec::new();
    let mut proposals = proposals.into_iter().peekable();
    while let Some(shard) = proposals.peek().map(|proposal| proposal.shard) {
        let (mut replies, mut connects) = (Vec::new(), Vec::new());
        while let Some(proposal) = proposals.next_if(|proposal| proposal.shard == shard) {
            connects.extend(proposal.connects.map(|connection| (replies.len(), connection)));
            replies.push(proposal.reply.proposed());
        }
        all.push(Callers { shard, replies, connects });
    }
    all
}

/// Counts an effect, and returns whether the shard's actor needs it. It needs messages and changes of twins only if live readers
/// want them.
fn note(shared: &Shared, effect: &Effect, growth: &mut Growth, wanted: Sources) -> bool {
    match effect {
        Effect::Appended { first, count } => {
            growth.messages = first.plus(*count);
            return wanted.has(Source::Telemetry);
        }
        Effect::Notify(Happened { event: Event::TwinChanged(_), .. }) => {
            return wanted.has(Source::TwinChanges);
        }
        Effect::Published { next } => growth.messages = *next,
        Effect::PatchRefused { device, reason } => {
            let reason = format!("a message was not reported to the twin: {reason}");
            let (address, now) = (Ipv4Addr::UNSPECIFIED.into(), shared.clock.now());
            shared.device_problems.note(device, address, &reason, now);
        }
        Effect::Corrected => shared.history.corrected.notify_one(),
        Effect::FeedbackAppended { next } => growth.feedback = *next,
        Effect::MailboxMoved { queued, endings, waiting } => {
            metrics::mailbox_moved(*queued, endings, *waiting);
        }
        Effect::SendCommands { commands, .. } => {
            metrics::commands_delivered(commands.len());
            return true;
        }
        Effect::EndSessions { .. }
        | Effect::SendDesired { .. }
        | Effect::CommandsDue { .. }
        | Effect::TimeSetBack { .. }
        | Effect::Reachable { .. }
        | Effect::Wakeup(_)
        | Effect::Notify(_) => return true,
    }
    false
}
