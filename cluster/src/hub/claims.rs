//! Decides whether a login that waits for its lookup excuses the silence of a device (P12, decision 99).
//!
//! A stranger's login must not. A node with a replica checks the claim there. Any other node asks the shard's leader about many
//! waiting logins in one read, which passes the queue of flow control. Neither check admits or refuses a client.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_core::device::Device;
use drover_core::ids::{DeviceId, FamilyHash, ShardId};
use futures::FutureExt as _;
use futures::future::{self, BoxFuture, WeakShared};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::claims::{Claimed, LoginClaim, LookUpClaims};
use crate::reads::{self, Listed};

/// A login joins a round after this wait. With [`GATHER`], that leaves the leader over a second until the login counts as held back.
const ASK_AFTER: Duration = Duration::from_millis(500);
/// How long a round takes further claims.
const GATHER: Duration = Duration::from_millis(250);
/// The claims of one round. Their lookups take the leader about a millisecond.
const CLAIMS_MAX: usize = 256;

/// `None`: the leader has not answered.
type Answers = BoxFuture<'static, Option<Arc<Vec<Claimed>>>>;

/// One read for many logins. Those that still wait drive it, so no client can cancel it for the others.
struct Round {
    /// `None` once they are sent.
    claims: Arc<Mutex<Option<Vec<LoginClaim>>>>,
    answers: WeakShared<Answers>,
}

impl Round {
    /// Returns the answers and the claim's place in them, if the round still has room.
    fn join(&self, claim: &LoginClaim) -> Option<(future::Shared<Answers>, usize)> {
        let answers = self.answers.upgrade()?;
        let mut claims = self.claims.lock();
        let claims = claims.as_mut().filter(|all| all.len() < CLAIMS_MAX)?;
        claims.push(claim.clone());
        Some((answers, claims.len() - 1))
    }
}

/// The newest round of each shard.
#[derive(Default)]
struct Rounds(Mutex<BTreeMap<ShardId, Round>>);

impl Cluster {
    /// The identity of a waiting login, ahead of its turn. It may be old, so it must neither admit nor refuse a client.
    pub async fn early_identity(&self, device: &DeviceId) -> Option<Device> {
        let (shard, claim) = (self.shard_of(device).ok()?, LoginClaim::Name(device.clone()));
        let claimed = match self.look_up_here(shard, &claim) {
            Some(claimed) => claimed,
            None => self.look_up_at_leader(shard, &claim).await?,
        };
        if let Claimed::Identity(identity) = claimed { Some(*identity) } else { None }
    }

    /// Runs the lookup of a login in its turn. A long wait holds back the claimed device if its identity `fits` the credential.
    /// A claim that could not be checked counts unless its client `is_suspect`.
    pub(crate) async fn read_claimed<R: Listed>(
        &self,
        shard: ShardId,
        claim: LoginClaim,
        fits: &(dyn Fn(&Device) -> bool + Sync),
        is_suspect: &(dyn Fn() -> bool + Sync),
        read: R,
    ) -> Result<R::Answer, Error> {
        let from_leader = OnceLock::<Claimed>::new();
        let note = || {
            let here = self.look_up_here(shard, &claim);
            match here.as_ref().or(from_leader.get()) {
                Some(Claimed::Identity(identity)) if fits(identity) => {
                    self.note_unheard(&identity.id);
                }
                Some(Claimed::Hinted(device)) => self.note_unheard(device),
                None if !is_suspect() => self.note_unchecked(shard, &claim),
                Some(Claimed::Identity(_) | Claimed::Nobody) | None => {}
            }
        };
        let asking = Box::pin(async {
            while self.local_store(shard).is_none() && from_leader.get().is_none() {
                sleep(ASK_AFTER).await;
                if let Some(claimed) = self.look_up_at_leader(shard, &claim).await {
                    from_leader.get_or_init(|| claimed);
                }
            }
            pending::<Result<R::Answer, Error>>().await
        });
        let reading = self.read_unproven(shard, &note, move || self.read(shard, read));
        tokio::select! {
            biased;
            answer = reading => answer,
            never = asking => never,
        }
    }

    fn note_unchecked(&self, shard: ShardId, claim: &LoginClaim) {
        let flow = &self.shared.flow_control;
        match claim {
            LoginClaim::Name(device) => flow.note_unchecked(shard, FamilyHash::of(device)),
            LoginClaim::Token(_) => {
                for any in self.every_shard() {
                    flow.note_unheard(any, None);
                }
            }
        }
    }

    fn look_up_here(&self, shard: ShardId, claim: &LoginClaim) -> Option<Claimed> {
        self.local_store(shard)?;
        claim.look_up(&self.shared.storage, shard).ok()
    }

    async fn look_up_at_leader(&self, shard: ShardId, claim: &LoginClaim) -> Option<Claimed> {
        if self.scope.is_some() {
            return None;
        }
        let (answers, place) = self.join_round(shard, claim);
        answers.await?.get(place).cloned()
    }

    fn join_round(&self, shard: ShardId, claim: &LoginClaim) -> (future::Shared<Answers>, usize) {
        let state = self.shared.state::<Rounds>();
        let mut rounds = state.0.lock();
        if let Some(joined) = rounds.get(&shard).and_then(|round| round.join(claim)) {
            return joined;
        }
        let claims = Arc::new(Mutex::new(Some(vec![claim.clone()])));
        let (cluster, gathered) = (self.clone(), Arc::clone(&claims));
        let answers: Answers = Box::pin(async move {
            sleep(GATHER).await;
            let read = LookUpClaims(gathered.lock().take()?);
            let deadline = Instant::now() + cluster.shared.config.limits.deadline;
            // It takes no permit of the node, because the flood that it checks may have them all.
            reads::route(&cluster.shared, shard, &read, deadline).await.ok().map(Arc::new)
        });
        let answers = answers.shared();
        let weak = answers.downgrade().expect("it has not been polled");
        rounds.insert(shard, Round { claims, answers: weak });
        (answers, 0)
    }
}
