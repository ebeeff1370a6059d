//! The proposer: one queue into a shard's group, which decides order, batches and time stamps.
//!
//! Requests that arrive while an entry is in flight go into the next one together. Each entry is stamped with the cluster's time;
//! until that is known, nothing is proposed. Outcomes go to the callers and effects to the shard's actor, in the order of the
//! log. The shard's actor gets its message first, so that it knows the address of a new connection before the device can send
//! anything.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use drover_core::change::{Done, Effect, Outcome};
use drover_core::ids::{DeviceId, LogTime, NodeId, ShardId};
use drover_core::mutants::{Mutation, is_planted};
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use ractor::ActorRef;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::warn;

use crate::clock::{Clock, ClusterClock};
use crate::config::Limits;
use crate::metrics;
use crate::raft::group::Group;
use crate::raft::{Error, Leadership, Response};
use crate::shard::commit_delay::CommitDelay;
use crate::shard::inbox::{Connected, Growth, Proposal, ShardMsg};
use crate::shard::mutant::{acknowledge_early, connect_early};
use crate::shard::reply::Proposed;
use crate::storage::Storage;
use crate::wire::batch::encode_batch;
use crate::wire::request::Failure;

pub(crate) struct Proposer {
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
    pub(crate) group: Group,
    /// The shard's actor.
    pub(crate) owner: ActorRef<ShardMsg>,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) limits: Limits,
    pub(crate) queue: mpsc::Receiver<Proposal>,
    /// When the node started: the origin of the pauses' grid, shared by its shards.
    pub(crate) started: Instant,
    /// The end of the stream, for readers that wait for more.
    pub(crate) growth: watch::Sender<Growth>,
}

/// The callers of an entry in flight, in the order of its changes.
struct Callers {
    replies: Vec<Proposed>,
    connects: Vec<Option<(DeviceId, NodeId)>>,
    proposed: Instant,
}

type InFlight = Pin<Box<dyn Future<Output = (Callers, Result<Response, Error>)> + Send>>;

impl Proposer {
    /// Runs until the shard's side of the queue is dropped.
    pub(crate) async fn run(mut self) {
        let mut leadership = self.group.leadership();
        let mut waiting = VecDeque::new();
        let mut arrived = Vec::new();
        let mut in_flight: FuturesOrdered<InFlight> = FuturesOrdered::new();
        let mut last = LogTime::new(0);
        let mut is_time_known = self.clock.is_settled();
        let mut delay = CommitDelay::new(self.started);
        loop {
            while !waiting.is_empty()
                && *is_time_known.borrow()
                && in_flight.len() < self.limits.entries_in_flight_max
                && delay.may_leave(waiting.len(), Instant::now())
            {
                delay.left(waiting.len());
                last = last.followed_by(self.clock.now());
                if let Some(entry) = self.next_entry(&mut waiting, last) {
                    in_flight.push_back(entry);
                }
            }
            let room = self.limits.entry_changes_max.saturating_sub(waiting.len());
            tokio::select! {
                biased;
                changed = leadership.changed() => {
                    let now = *leadership.borrow_and_update();
                    if changed.is_err() || !now.serving {
                        give_up(&mut waiting, &mut in_flight, now);
                    }
                    if changed.is_err() {
                        return;
                    }
                }
                Some((callers, result)) = in_flight.next(), if !in_flight.is_empty() => {
                    let took = callers.proposed.elapsed();
                    delay.committed(callers.replies.len(), waiting.len(), took, Instant::now());
                    self.finish(callers, result);
                }
                count = self.queue.recv_many(&mut arrived, room), if room > 0 => {
                    if count == 0 {
                        return;
                    }
                    waiting.extend(arrived.drain(..));
                }
                Ok(()) = is_time_known.changed() => {}
                () = delay.over(), if !waiting.is_empty() && in_flight.is_empty() => {}
            }
        }
    }

    /// Takes the changes of the next entry out of the queue and proposes them. openraft accepts an entry at its first poll, in
    /// the order of the calls, so entries stay in order even if several are in flight.
    fn next_entry(&self, waiting: &mut VecDeque<Proposal>, at: LogTime) -> Option<InFlight> {
        let mut proposals = self.refuse_if_full(self.gather(waiting));
        if proposals.is_empty() {
            return None;
        }
        let entry = encode_batch(at, proposals.iter().map(|proposal| &proposal.change));
        if is_planted(Mutation::AcknowledgeBeforeCommit) {
            acknowledge_early(&mut proposals, *self.group.stream_end().borrow());
        }
        if is_planted(Mutation::EpochInMemory) {
            connect_early(&mut proposals, &*self.storage, self.shard);
        }
        metrics::entry_proposed(proposals.len(), entry.len());
        let mut callers = Callers {
            replies: Vec::with_capacity(proposals.len()),
            connects: Vec::with_capacity(proposals.len()),
            proposed: Instant::now(),
        };
        for proposal in proposals {
            callers.replies.push(proposal.reply.proposed());
            callers.connects.push(proposal.connects);
        }
        let group = self.group.clone();
        Some(Box::pin(async move {
            // `give_up` cannot wait for Raft's refusal.
            let Leadership { leader, serving, .. } = *group.leadership().borrow();
            if !serving {
                return (callers, Err(Error::NotLeader { leader }));
            }
            (callers, group.propose(entry).await)
        }))
    }

    fn gather(&self, waiting: &mut VecDeque<Proposal>) -> Vec<Proposal> {
        let mut bytes = 0;
        let mut count = 0;
        for proposal in waiting.iter().take(self.limits.entry_changes_max) {
            bytes += proposal.change.len();
            // A change that is larger than the limit gets an entry of its own.
            if bytes > self.limits.entry_bytes_max && count > 0 {
                break;
            }
            count += 1;
        }
        waiting.drain(..count).collect()
    }

    /// If the disk is full, refuses changes that need room, before the store fails. Changes that free room are accepted.
    fn refuse_if_full(&self, proposals: Vec<Proposal>) -> Vec<Proposal> {
        let Some(free_bytes) = self.full() else { return proposals };
        let (kept, refused): (Vec<_>, Vec<_>) =
            proposals.into_iter().partition(|proposal| proposal.frees);
        for proposal in refused {
            metrics::refused("disk_full");
            proposal.reply.fail(Failure::DiskFull { node: self.node.to_string(), free_bytes });
        }
        kept
    }

    fn full(&self) -> Option<u64> {
        match self.storage.usage() {
            Ok(usage) => usage.is_full().then_some(usage.free_bytes),
            Err(error) => {
                // If the disk has failed, the next write shows it.
                warn!(%error, "the free space of the disk is unknown");
                None
            }
        }
    }

    fn finish(&self, callers: Callers, result: Result<Response, Error>) {
        metrics::entry_committed(callers.proposed.elapsed());
        let failure = match result {
            Ok(Response::Shard { outcomes, effects }) => {
                return self.hand_out(callers, outcomes, effects);
            }
            Err(Error::NotLeader { leader }) => Failure::NotLeader { leader },
            Ok(Response::None | Response::Meta(_) | Response::Defined(_))
            | Err(
                Error::Unknown
                | Error::Timeout
                | Error::Stopped { .. }
                | Error::NotChanged { .. }
                | Error::Interrupted { .. }
                | Error::Refused(_)
                | Error::Storage(_),
            ) => Failure::Unknown,
        };
        for reply in callers.replies {
            reply.answer(Err(failure.clone()));
        }
    }

    fn hand_out(&self, callers: Callers, outcomes: Vec<Outcome>, effects: Vec<Effect>) {
        let connected = callers
            .connects
            .into_iter()
            .zip(&outcomes)
            .filter_map(|(connects, outcome)| connected(connects?, outcome))
            .collect();
        for effect in &effects {
            match effect {
                Effect::Appended { first, count } => {
                    let end = first.plus(*count);
                    self.growth.send_modify(|growth| growth.messages = end);
                }
                Effect::Published { next } => {
                    self.growth.send_modify(|growth| growth.messages = *next);
                }
                Effect::FeedbackAppended { next } => {
                    self.growth.send_modify(|growth| growth.feedback = *next);
                }
                Effect::SendCommands { commands, .. } => {
                    metrics::commands_delivered(commands.len());
                }
                Effect::MailboxMoved { queued, endings, waiting } => {
                    metrics::mailbox_moved(*queued, endings, *waiting);
                }
                Effect::EndSessions { .. }
                | Effect::SendDesired { .. }
                | Effect::CommandsDue { .. }
                | Effect::TimeSetBack { .. }
                | Effect::Reachable { .. }
                | Effect::Errand(_)
                | Effect::Notify(_) => {}
            }
        }
        // If the actor has stopped, nothing is performed; its successor derives the effects again from the state.
        drop(self.owner.send_message(ShardMsg::Committed { connected, effects }));
        for (reply, outcome) in callers.replies.into_iter().zip(outcomes) {
            reply.answer(outcome.map_err(Failure::Refused));
        }
    }
}

fn connected((device, node): (DeviceId, NodeId), outcome: &Outcome) -> Option<Connected> {
    match outcome {
        Ok(Done::Connected(done)) => Some(Connected { device, node, epoch: done.epoch }),
        Ok(_) | Err(_) => None,
    }
}

/// Another node leads: requests that were not proposed can be repeated there, and the outcome of the others is unknown. An entry
/// of a former leader may wait for ever, so it is not waited for.
fn give_up(
    waiting: &mut VecDeque<Proposal>,
    in_flight: &mut FuturesOrdered<InFlight>,
    now: Leadership,
) {
    for proposal in waiting.drain(..) {
        proposal.reply.fail(Failure::NotLeader { leader: now.leader });
    }
    // The leader may have changed before the first poll of an entry. Raft has not seen that entry, so it is refused here.
    while let Some(Some((callers, Err(Error::NotLeader { leader })))) =
        in_flight.next().now_or_never()
    {
        for reply in callers.replies {
            reply.answer(Err(Failure::NotLeader { leader }));
        }
    }
    // Dropping the replies answers that the outcome is unknown.
    *in_flight = FuturesOrdered::new();
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::future::BoxFuture;
    use tokio::sync::oneshot;

    use super::*;
    use crate::admission::requests::RequestLimiter;
    use crate::shard::reply::{Caller, Waiting};

    #[test]
    fn a_deposed_leader_calls_only_entries_unknown_that_raft_has_taken() {
        let mut in_flight: FuturesOrdered<InFlight> = FuturesOrdered::new();
        let mut push = |result: BoxFuture<'static, Result<Response, Error>>| {
            let (caller, answer) = oneshot::channel();
            let permit = RequestLimiter::new(1, 1).enter(0).expect("room");
            let replies = vec![Waiting::new(Caller::Here(caller), None, permit).proposed()];
            let callers = Callers { replies, connects: vec![None], proposed: Instant::now() };
            in_flight.push_back(Box::pin(async move { (callers, result.await) }));
            answer
        };
        let mut refused = push(ready(Err(Error::NotLeader { leader: None })).boxed());
        let mut taken = push(pending().boxed());
        give_up(&mut VecDeque::new(), &mut in_flight, Leadership::default());
        assert_eq!(refused.try_recv(), Ok(Err(Failure::NotLeader { leader: None })));
        assert_eq!(taken.try_recv(), Ok(Err(Failure::Unknown)));
    }
}
