//! Looks up whom unauthenticated clients claim to be (decision 99).
//!
//! A node sends one round of lookups at a time to a shard's leader, and the next round takes all logins that wait. So a login waits
//! for two rounds at most, however many strangers came first. A round takes no permit that a flood of logins could use up.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::ids::ShardId;
use futures::FutureExt as _;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::{Error, unexpected};
use crate::hub::cluster::Cluster;
use crate::hub::lag::noting;
use crate::opaque::Opaque;
use crate::reads;
use crate::reads::claims::{Claimed, LoginClaim, LookUpClaims};
use crate::shard::shared::Shared;

/// The claims of one read. Their lookups take the leader about a millisecond.
const CLAIMS_MAX: usize = 256;

/// The logins that have made the same claim.
type Logins = Vec<oneshot::Sender<Result<Claimed, Error>>>;

/// The lookups of this node in one shard. The limits of connections bound their number. That of a client that has left stays
/// until the round in flight ends, which takes one deadline at most.
#[derive(Default)]
pub(crate) struct Rounds {
    next: Mutex<BTreeMap<LoginClaim, Logins>>,
    pub(crate) in_flight: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct RoundsByShard(Mutex<BTreeMap<ShardId, Arc<Rounds>>>);

impl Cluster {
    /// Looks up a claim at the shard's leader, without a barrier. A long wait counts as a delayed login.
    pub(crate) async fn look_up_claim(
        &self,
        shard: ShardId,
        claim: LoginClaim,
    ) -> Result<Claimed, Error> {
        self.check_unscoped()?;
        self.check_open()?;
        let (rounds, (login, answer)) = (self.rounds(shard), oneshot::channel());
        if rounds.join(claim, login) {
            // In a task, so that a client that leaves cannot start the next round early.
            tokio::spawn(run_round(self.shared.clone(), shard, rounds));
        }
        let answer = answer.map(|answer| answer.map_err(|_| unexpected(shard))?);
        noting(answer, || self.note_shed_login()).await
    }

    pub(crate) fn rounds(&self, shard: ShardId) -> Arc<Rounds> {
        let state = self.shared.state::<RoundsByShard>();
        let mut by_shard = state.0.lock();
        Arc::clone(by_shard.entry(shard).or_default())
    }
}

impl Rounds {
    /// Adds a login to the next round. Returns whether it is the first one.
    fn join(&self, claim: LoginClaim, login: oneshot::Sender<Result<Claimed, Error>>) -> bool {
        let mut next = self.next.lock();
        let is_first = next.is_empty();
        next.entry(claim).or_default().push(login);
        is_first
    }

    /// Takes the next round, without the claims whose clients have left.
    fn take(&self) -> Vec<(LoginClaim, Logins)> {
        let all = std::mem::take(&mut *self.next.lock());
        all.into_iter().filter(|(_, logins)| logins.iter().any(|it| !it.is_closed())).collect()
    }
}

async fn run_round(shared: Opaque<Shared>, shard: ShardId, rounds: Arc<Rounds>) {
    let _in_flight = rounds.in_flight.lock().await;
    let (mut waiting, mut parts) = (rounds.take(), Vec::new());
    while !waiting.is_empty() {
        let part = waiting.split_off(waiting.len().saturating_sub(CLAIMS_MAX));
        parts.push(ask_leader(shared.clone(), shard, part));
    }
    join_all(parts).await;
}

/// Sends one read of a round, and passes its result on.
async fn ask_leader(shared: Opaque<Shared>, shard: ShardId, part: Vec<(LoginClaim, Logins)>) {
    let (claims, waiting): (Vec<LoginClaim>, Vec<Logins>) = part.into_iter().unzip();
    let (read, deadline) = (LookUpClaims(claims), Instant::now() + shared.config.limits.deadline);
    let answers = reads::route(&shared, shard, &read, deadline).await;
    for (place, logins) in waiting.into_iter().enumerate() {
        for login in logins {
            let answer = match &answers {
                Ok(all) => all.get(place).cloned().ok_or_else(|| unexpected(shard)),
                Err(error) => Err(error.clone()),
            };
            login.send(answer).ok();
        }
    }
}
