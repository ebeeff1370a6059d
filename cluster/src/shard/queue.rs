//! The queue of a group's proposer.
//!
//! A channel would wake the proposer for each change. This queue wakes it only when it waits, and when as many changes have come
//! as it waits for. The queue needs no limit of its own, because every proposal holds a permit.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use drover_core::ids::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::deferred;
use crate::shard::inbox::Proposal;
use crate::wire::request::Failure;

#[derive(Debug, Default)]
pub(crate) struct Queue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    proposals: Vec<Proposal>,
    /// The proposer, and the arguments of its [`Queue::until`].
    waiter: Option<(Waker, usize, Option<Instant>)>,
    is_closed: bool,
}

impl Queue {
    pub(crate) fn push(&self, proposal: Proposal) {
        let mut state = self.0.lock();
        if state.is_closed {
            drop(state);
            return redirect([proposal], None);
        }
        let (queued, due) = (state.proposals.len() + 1, proposal.due);
        state.proposals.push(proposal);
        let waiter =
            state.waiter.as_ref().filter(|(_, count, before)| queued >= *count || due < *before);
        let waker = waiter.map(|(waker, ..)| waker.clone());
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Waits until so many proposals are queued, one is due `before` that time, or the queue is closed.
    pub(super) async fn until(&self, count: usize, before: Option<Instant>) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            let is_due = state.proposals.iter().any(|proposal| proposal.due < before);
            if state.is_closed || state.proposals.len() >= count || is_due {
                return Poll::Ready(());
            }
            state.waiter = Some((deferred::waker(context.waker()), count, before));
            Poll::Pending
        })
        .await;
    }

    /// Takes all proposals, in the order of their arrival.
    pub(super) fn take(&self) -> Vec<Proposal> {
        let mut state = self.0.lock();
        state.waiter = None;
        std::mem::take(&mut state.proposals)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    /// Refuses all proposals from now on, because the replica has stopped.
    pub(super) fn close(&self) {
        let closed = State { is_closed: true, ..State::default() };
        let State { proposals, waiter, .. } = std::mem::replace(&mut *self.0.lock(), closed);
        redirect(proposals, None);
        if let Some((waker, ..)) = waiter {
            waker.wake();
        }
    }
}

/// Answers that nothing was proposed, so that the router repeats the requests at the leader.
pub(super) fn redirect(proposals: impl IntoIterator<Item = Proposal>, leader: Option<NodeId>) {
    for proposal in proposals {
        proposal.reply.fail(Failure::NotLeader { leader });
    }
}
