//! Looks up whom unauthenticated clients claim to be, and decides whether a wait for that excuses a device's silence (P12, decision 99).
//!
//! A node sends one round of lookups at a time to a shard's leader, and the next round takes all logins that wait. So a login waits
//! for two rounds at most, however many strangers came first. A round takes no permit that a flood of logins could use up.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::device::Device;
use drover_core::ids::{FamilyHash, ShardId};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::error::{Error, unexpected};
use crate::hub::cluster::Cluster;
use crate::opaque::Opaque;
use crate::reads;
use crate::reads::claims::{Claimed, LoginClaim, LookUpClaims};
use crate::sessions::flow_control::UNHEARD_WAIT;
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
    /// How many rounds the leader has answered.
    pub(crate) answered: AtomicU64,
}

#[derive(Default)]
struct RoundsByShard(Mutex<BTreeMap<ShardId, Arc<Rounds>>>);

impl Cluster {
    /// Looks up a claim at the shard's leader, without a barrier. The wait excuses no silence.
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
        answer.await.map_err(|_| unexpected(shard))?
    }

    /// The same for a login. A long wait holds back the claimed device if its identity `fits` the credential.
    /// A claim that cannot be checked counts only while the leader answers no round.
    pub(crate) fn look_up_login<'a>(
        &'a self,
        shard: ShardId,
        claim: LoginClaim,
        fits: &'a (dyn Fn(&Device) -> bool + Sync),
    ) -> BoxFuture<'a, Result<Claimed, Error>> {
        Box::pin(async move {
            let note = |claimed: &Claimed| match claimed {
                Claimed::Identity(identity) if fits(identity) => self.note_unheard(&identity.id),
                Claimed::Hinted(device) => self.note_unheard(device),
                Claimed::Identity(_) | Claimed::Nobody => {}
            };
            let note_unanswered = |is_outage: bool| match self.look_up_here(shard, &claim) {
                Some(claimed) => note(&claimed),
                None if is_outage => self.note_unchecked(shard, &claim),
                None => {}
            };
            let (rounds, arrived) = (self.rounds(shard), Instant::now());
            let mut asking = pin!(self.look_up_claim(shard, claim.clone()));
            let answer = loop {
                let before = rounds.answered.load(Ordering::Relaxed);
                if let Ok(answer) = timeout(UNHEARD_WAIT, &mut asking).await {
                    break answer;
                }
                note_unanswered(rounds.answered.load(Ordering::Relaxed) == before);
            };
            match &answer {
                Ok(claimed) if arrived.elapsed() >= UNHEARD_WAIT => note(claimed),
                Err(Error::Busy { .. }) => note_unanswered(true),
                // An overloaded node may lose contact for a moment, while the shard continues.
                Err(Error::NoLeader { .. }) if self.shared.flow_control.is_overloaded() => {
                    note_unanswered(true);
                }
                Ok(_) | Err(_) => {}
            }
            answer
        })
    }

    pub(crate) fn rounds(&self, shard: ShardId) -> Arc<Rounds> {
        let state = self.shared.state::<RoundsByShard>();
        let mut by_shard = state.0.lock();
        Arc::clone(by_shard.entry(shard).or_default())
    }

    fn note_unchecked(&self, shard: ShardId, claim: &LoginClaim) {
        let flow = &self.shared.flow_control;
        flow.note_overload();
        match claim {
            LoginClaim::Name(device) => flow.note_unchecked(shard, FamilyHash::of(device)),
            LoginClaim::Token(_) => {
                for any in self.every_shard() {
                    flow.note_unheard(any, None);
                }
            }
        }
    }

    /// This node's replica may be behind, so it must neither admit nor refuse a client.
    fn look_up_here(&self, shard: ShardId, claim: &LoginClaim) -> Option<Claimed> {
        self.local_store(shard)?;
        self.if_readable(claim.look_up(&self.shared.storage, shard))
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
    if join_all(parts).await.contains(&true) {
        rounds.answered.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends one read of a round, and passes its result on. Returns whether the leader has answered.
async fn ask_leader(
    shared: Opaque<Shared>,
    shard: ShardId,
    part: Vec<(LoginClaim, Logins)>,
) -> bool {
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
    answers.is_ok()
}
