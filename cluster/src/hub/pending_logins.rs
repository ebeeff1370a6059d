//! The broker's logins in progress at each node. A short will delay or session expiry ends on time only if none of them can cancel it
//! (P12, decision 99).
//!
//! A login counts from its CONNECT, before its identity is known. So any slow login makes those timers late, but only by the allowance
//! that longer timers always have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::LogTime;
use futures::future::{join, join_all};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::hub::cluster::Cluster;
use crate::hub::status::ask_peer;
use crate::shard::shared::Shared;
use crate::wire::request::Request;

/// How long a node waits for its logins. It is shorter than the wait that makes a hold, and than the deadline of the leader's request.
const PATIENCE: Duration = Duration::from_secs(1);

/// Logins are numbered in order of arrival. The limit of connections bounds the set.
#[derive(Debug, Default)]
struct Numbers {
    next: u64,
    pending: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Logins(watch::Sender<Numbers>);

/// A login that is in progress until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct PendingLogin {
    logins: Arc<Logins>,
    number: u64,
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        // Only the end of the oldest login can end a wait.
        self.logins.0.send_if_modified(|all| {
            let is_oldest = all.pending.first() == Some(&self.number);
            all.pending.remove(&self.number);
            is_oldest
        });
    }
}

impl Cluster {
    /// Notes that a client of the broker has sent its CONNECT. Keep the result until its session is open or refused.
    pub fn begin_login(&self) -> PendingLogin {
        let (logins, mut number) = (self.shared.state::<Logins>(), 0);
        logins.0.send_if_modified(|all| {
            number = all.next;
            all.next += 1;
            all.pending.insert(number);
            false
        });
        PendingLogin { logins, number }
    }

    /// Waits for the logins in progress at all nodes, and returns the time of the call. `None`: a login may still be waiting.
    ///
    /// A failed node is not asked, because its failure is an outage (decision 81).
    pub(crate) async fn await_logins(&self) -> Option<LogTime> {
        let (shared, request, asked) = (&*self.shared, &Request::AwaitLogins, self.now());
        let mut peers = shared.members();
        peers.retain(|node| *node != shared.config.node && shared.liveness.is_there(*node));
        let asking: Vec<_> =
            peers.into_iter().map(|node| ask_peer::<bool>(shared, node, request)).collect();
        let (is_done_here, answers) = join(await_own(shared), join_all(asking)).await;
        (is_done_here && answers.iter().all(|answer| *answer == Some(true))).then_some(asked)
    }
}

/// Whether the logins that are now in progress at this node end soon. Later ones do not count.
pub(crate) async fn await_own(shared: &Shared) -> bool {
    // The node may have turned a login away, and that hold may not be in the log yet.
    let is_calm = || shared.flow_control.is_calm();
    let logins = shared.state::<Logins>();
    let (mut numbers, next) = (logins.0.subscribe(), logins.0.borrow().next);
    let have_ended = |all: &Numbers| all.pending.range(..next).next().is_none();
    is_calm() && timeout(PATIENCE, numbers.wait_for(have_ended)).await.is_ok() && is_calm()
}
