//! A codec in JavaScript, with its queue and the penalties of its senders (`docs/decisions/0089`).
//!
//! An overrun counts against the sender of the input. The codec itself is never switched off, because other devices need it.
//! The overruns of others can delay an innocent sender, but never fail its call.
//! The messages of a gateway are decoded in order. So a penalty fails the call of a suspect child, because waiting would delay its siblings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_cluster::admission::{Holder, Rate, Rates};
use drover_cluster::hub::audit::current_holder;
use drover_core::ids::DeviceId;
use metrics::counter;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};

use crate::metrics::CODEC_OVERRUNS;

/// The third overrun suspends a sender for about a minute. Good messages in between earn nothing.
const OF_SENDER: Rate = Rate { per_second: 1.0 / 60.0, burst: 2.0 };
/// A gateway can invent children, so its new children share one account.
const OF_NEW_CHILDREN: Rate = Rate { per_second: 1.0, burst: 8.0 };
/// While that account is in debt, a new child waits this long. It may be honest, so its call does not fail.
const NEW_CHILD_PAUSE: Duration = Duration::from_secs(1);
const OF_SUSPECT_CHILDREN: Rate = Rate { per_second: 0.1, burst: 8.0 };
/// The longest wait of a suspect child behind other suspects.
const SUSPECT_PATIENCE: Duration = Duration::from_secs(1);
/// Maximum number of children with a [`Standing`], for each gateway. Further ones stay new.
const FAMILY_MAX: usize = 100_000;
/// A child without a call for one to two of these periods is new again.
const FAMILY_PERIOD: Duration = Duration::from_hours(7 * 24);
/// If a sender's last call overran, its next one fails after it has waited for this many overruns. That limits the backlog of a
/// codec that fails for a whole fleet.
const OVERRUNS_AHEAD_MAX: u64 = 32;
/// For this long after an overrun, good calls do not make an identity proven. Otherwise it could alternate good and bad input.
const PROBATION: Duration = Duration::from_mins(10);

/// One version of a codec in JavaScript.
pub struct Script {
    pub(super) source: Box<str>,
    /// A call holds this lock while it waits for the process. So each script has one place in that queue, however busy it is.
    turn: Arc<Mutex<()>>,
    overruns: AtomicU64,
    /// By [`Direction`], so that bad commands do not suspend the readings of their device.
    penalties: [Penalties; 2],
}

struct Penalties {
    senders: Rates,
    /// By gateway. They are separate, so that known broken children do not delay new ones.
    new_children: Rates,
    suspect_children: Rates,
    records: parking_lot::Mutex<Records>,
    /// Identities without a [`Standing`] share one place in the script's queue, however many they are.
    newcomers: Arc<Mutex<()>>,
    /// So do the suspects.
    suspects: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Records {
    identities: BTreeMap<Holder, Standing>,
    /// The identities whose last own call overran.
    culprits: BTreeSet<Holder>,
    /// By gateway.
    families: BTreeMap<Holder, Family>,
}

/// The children of one gateway, by the hashes of their ids, which can be long.
struct Family {
    hasher: RandomState,
    /// With whether the child had a call since the last sweep.
    children: BTreeMap<u64, (Standing, bool)>,
    swept: Instant,
}

#[derive(Clone, Copy)]
enum Standing {
    Proven,
    /// With the time of its last overrun.
    Suspect(Instant),
}

/// The right to run a script.
pub(super) struct Admission {
    pub(super) turn: OwnedMutexGuard<()>,
    /// The place of all newcomers, or of all suspects.
    pub(super) shared_place: Option<OwnedMutexGuard<()>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Direction {
    Up,
    Down,
}

/// The account of a call.
#[derive(Debug)]
pub(super) struct Sender {
    own: Holder,
    /// For a child, its gateway.
    pub(super) identity: Holder,
    direction: Direction,
}

impl Standing {
    /// `former`: the standing before a call that has kept the limits.
    fn after_good_call(former: Option<Self>) -> Self {
        let is_on_probation =
            |it: &Self| matches!(it, Self::Suspect(since) if since.elapsed() < PROBATION);
        former.filter(is_on_probation).unwrap_or(Self::Proven)
    }
}

impl Records {
    /// `None`: it is new, or no child.
    fn child(&self, sender: &Sender) -> Option<Standing> {
        let family = self.families.get(&sender.identity)?;
        family.children.get(&family.hasher.hash_one(&sender.own)).map(|(standing, _)| *standing)
    }

    /// Invented names never displace a known child.
    fn set_child(&mut self, sender: &Sender, standing: Standing) {
        let now = Instant::now();
        let new = || Family { hasher: RandomState::new(), children: BTreeMap::new(), swept: now };
        let Family { hasher, children, swept } =
            self.families.entry(sender.identity.clone()).or_insert_with(new);
        if now >= *swept + FAMILY_PERIOD {
            *swept = now;
            children.retain(|_, (_, is_active)| std::mem::take(is_active));
        }
        let key = hasher.hash_one(&sender.own);
        if children.len() < FAMILY_MAX || children.contains_key(&key) {
            children.insert(key, (standing, true));
        }
    }
}

impl Penalties {
    /// Waits for the shared place of a child. A proven child needs none, whatever its siblings do.
    async fn place_of_child(
        &self,
        sender: &Sender,
        gateway: Option<Standing>,
    ) -> Result<Option<OwnedMutexGuard<()>>, &'static str> {
        const SUSPECT: &str = "the codec is suspended for this child, because its input and that of others have broken limits";
        let standing = self.records.lock().child(sender);
        match standing {
            Some(Standing::Proven) => Ok(None),
            None => {
                if self.new_children.is_in_debt(&sender.identity) {
                    sleep(NEW_CHILD_PAUSE).await;
                }
                Ok(self.place(gateway).await)
            }
            Some(Standing::Suspect(_)) => {
                self.suspect_children.try_spend(&sender.identity, 0).map_err(|_| SUSPECT)?;
                timeout(SUSPECT_PATIENCE, self.place(standing)).await.map_err(|_| {
                    // The wait has delayed its siblings like an overrun.
                    self.suspect_children.charge(&sender.identity, 1);
                    SUSPECT
                })
            }
        }
    }

    async fn place(&self, standing: Option<Standing>) -> Option<OwnedMutexGuard<()>> {
        match standing {
            Some(Standing::Proven) => None,
            Some(Standing::Suspect(_)) => Some(Arc::clone(&self.suspects).lock_owned().await),
            None => Some(Arc::clone(&self.newcomers).lock_owned().await),
        }
    }
}

impl Sender {
    /// In a trial or an example, the caller of the request pays, whichever device it names.
    pub(super) fn new(device: Option<&DeviceId>, direction: Direction) -> Self {
        let (own, identity) = match (current_holder(), device) {
            (Holder::Hub, Some(device)) => (Holder::Device(device.owner()), Holder::device(device)),
            (caller, _) => (caller.clone(), caller),
        };
        Self { own, identity, direction }
    }

    fn is_child(&self) -> bool {
        self.own != self.identity
    }

    /// Whether the call decodes a message that will be stored.
    pub(super) fn is_uplink(&self) -> bool {
        matches!((&self.identity, self.direction), (Holder::Device(_), Direction::Up))
    }
}

impl Script {
    pub(crate) fn new(source: &str) -> Self {
        let penalties = || Penalties {
            senders: Rates::new("codec overruns", OF_SENDER),
            new_children: Rates::new("codec overruns of new children", OF_NEW_CHILDREN),
            suspect_children: Rates::new("codec overruns of suspect children", OF_SUSPECT_CHILDREN),
            records: parking_lot::Mutex::default(),
            newcomers: Arc::default(),
            suspects: Arc::default(),
        };
        Self {
            source: source.into(),
            turn: Arc::default(),
            overruns: AtomicU64::new(0),
            penalties: [penalties(), penalties()],
        }
    }

    /// Waits until it is the sender's turn. An error says why its call must not run. An identity must have one call here at a time.
    pub(super) async fn admit(&self, sender: &Sender) -> Result<Admission, String> {
        let penalties = self.penalties(sender);
        let Penalties { senders, records, .. } = penalties;
        senders.try_spend(&sender.own, 0).map_err(|_| {
            "the codec is suspended for this sender for up to a minute, because its input keeps breaking limits"
        })?;
        let before = self.overruns.load(Ordering::Relaxed);
        let standing = records.lock().identities.get(&sender.identity).copied();
        let shared_place = if sender.is_child() {
            penalties.place_of_child(sender, standing).await?
        } else {
            penalties.place(standing).await
        };
        let ahead = self.overruns.load(Ordering::Relaxed) - before;
        if ahead >= OVERRUNS_AHEAD_MAX && records.lock().culprits.contains(&sender.own) {
            return Err("the codec breaks limits for many devices: correct it".to_owned());
        }
        Ok(Admission { turn: Arc::clone(&self.turn).lock_owned().await, shared_place })
    }

    /// How long [`Self::admit`] may pause the sender for the overruns of its own family.
    pub(super) fn pause_of(&self, sender: &Sender) -> Duration {
        let is_paused = self.penalties(sender).new_children.is_in_debt(&sender.identity);
        if is_paused { NEW_CHILD_PAUSE } else { Duration::ZERO }
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// Notes a call that has kept the limits.
    pub(super) fn trust(&self, sender: &Sender) {
        let mut records = self.penalties(sender).records.lock();
        records.culprits.remove(&sender.own);
        let standing = Standing::after_good_call(records.identities.get(&sender.identity).copied());
        records.identities.insert(sender.identity.clone(), standing);
        if sender.is_child() {
            let standing = Standing::after_good_call(records.child(sender));
            records.set_child(sender, standing);
        }
    }

    pub(super) fn count_overrun(&self, sender: &Sender) {
        let Penalties { senders, new_children, suspect_children, records, .. } =
            self.penalties(sender);
        counter!(CODEC_OVERRUNS).increment(1);
        self.overruns.fetch_add(1, Ordering::Relaxed);
        senders.charge(&sender.own, 1);
        let (mut records, suspect) = (records.lock(), Standing::Suspect(Instant::now()));
        records.identities.insert(sender.identity.clone(), suspect);
        if !sender.is_child() {
            records.culprits.insert(sender.own.clone());
            return;
        }
        // Both accounts pay for a proven child, so a gateway proves replacements slowly until it has paid.
        let former = records.child(sender);
        new_children
            .charge(&sender.identity, u64::from(!matches!(former, Some(Standing::Suspect(_)))));
        suspect_children.charge(&sender.identity, u64::from(former.is_some()));
        records.set_child(sender, suspect);
    }

    fn penalties(&self, sender: &Sender) -> &Penalties {
        &self.penalties[sender.direction as usize]
    }
}

impl PartialEq for Script {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a script of {} bytes", self.source.len())
    }
}

#[cfg(test)]
mod tests {
    use drover_cluster::admission::Pool;
    use drover_cluster::hub::audit::acting;
    use drover_core::audit::{Actor, ActorKind, Protocol};
    use futures::future::join_all;

    use super::*;

    fn id(name: &str) -> DeviceId {
        name.parse().unwrap()
    }

    fn up(device: &DeviceId) -> Sender {
        Sender::new(Some(device), Direction::Up)
    }

    fn children(numbers: std::ops::Range<u32>) -> impl Iterator<Item = Sender> {
        numbers.map(|number| up(&id("gateway").child(&number.to_string()).unwrap()))
    }

    fn fleet(size: u32) -> impl Iterator<Item = Sender> {
        (0..size).map(|number| up(&id(&format!("pump-{number}"))))
    }

    /// Sends bad inputs at once. Returns how many of them have run.
    async fn overruns(script: &Script, senders: impl Iterator<Item = Sender>) -> usize {
        let places = &Pool::new("codec calls", usize::MAX).with_share(1);
        let calls = senders.map(|sender| async move {
            let _place = places.take(&sender.identity, 1).await;
            let Ok(_turn) = script.admit(&sender).await else { return 0 };
            sleep(Duration::from_millis(1)).await;
            script.count_overrun(&sender);
            1_usize
        });
        tokio::task::coop::unconstrained(join_all(calls)).await.into_iter().sum()
    }

    #[tokio::test(start_paused = true)]
    async fn a_child_is_suspended_alone() {
        let script = Script::new("");
        let child = |number: u32| id("gateway").child(&number.to_string()).unwrap();
        assert_eq!(overruns(&script, (0..9).map(|_| up(&child(0)))).await, 3);
        let command = Sender::new(Some(&child(0)), Direction::Down);
        for other in [up(&child(1)), up(&id("gateway")), command] {
            assert!(script.admit(&other).await.is_ok(), "{other:?}");
        }
        sleep(Duration::from_mins(1)).await;
        assert!(script.admit(&up(&child(0))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn hostile_children_are_paced_and_fail_no_innocent_sibling() {
        let (script, began) = (Script::new(""), Instant::now());
        let [honest, new] = ["a", "b"].map(|name| up(&id("gateway").child(name).unwrap()));
        script.trust(&honest);
        assert_eq!(overruns(&script, children(0..100)).await, 100);
        assert!(began.elapsed() >= NEW_CHILD_PAUSE * 90);
        let began = Instant::now();
        assert_eq!(overruns(&script, children(0..100)).await, 9, "they are suspects now");
        assert!(script.admit(&honest).await.unwrap().shared_place.is_none());
        assert!(script.admit(&up(&id("gateway"))).await.is_ok());
        assert!(began.elapsed() < Duration::from_millis(100));
        assert!(script.admit(&new).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_gains_no_overruns_by_proving_its_children_first() {
        let (script, began) = (Script::new(""), Instant::now());
        for round in 0..6 {
            let numbers = 200 * round..200 * (round + 1);
            for child in children(numbers.clone()) {
                drop(script.admit(&child).await.unwrap());
                script.trust(&child);
            }
            assert_eq!(overruns(&script, children(numbers)).await, 200);
        }
        assert!(began.elapsed() >= NEW_CHILD_PAUSE * 990, "each round pays for the one before");
    }

    #[tokio::test(start_paused = true)]
    async fn suspect_children_do_not_hold_their_gateway_behind_other_suspects() {
        let (script, pump, began) = (Script::new(""), up(&id("pump")), Instant::now());
        for sender in children(0..100).chain([up(&id("pump"))]) {
            script.count_overrun(&sender);
        }
        let _place = script.admit(&pump).await.unwrap().shared_place;
        assert_eq!(overruns(&script, children(0..100)).await, 0);
        assert!(began.elapsed() <= SUSPECT_PATIENCE * 11);
    }

    #[tokio::test(start_paused = true)]
    async fn the_caller_pays_for_a_trial() {
        let script = Script::new("");
        for name in ["viewer", "engineer"] {
            let actor = Actor::new(ActorKind::User, name, "127.0.0.1", Protocol::Grpc);
            let trials = overruns(&script, (0..9).map(|_| up(&id("pump"))));
            assert_eq!(acting(actor, trials).await, 3);
        }
        assert!(script.admit(&up(&id("pump"))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_codec_that_fails_for_a_fleet_has_a_limited_backlog_and_stays_on() {
        let script = Script::new("");
        assert_eq!(overruns(&script, fleet(300)).await, 300);
        assert_eq!(overruns(&script, fleet(100)).await, 32);
        assert!(script.admit(&up(&id("pump-99"))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_without_an_overrun_runs_behind_any_flood() {
        let script = Script::new("");
        assert_eq!(overruns(&script, fleet(1_000).chain([up(&id("valve"))])).await, 1_000 + 1);
        let [bad, sibling] = ["a", "b"].map(|name| up(&id("gateway").child(name).unwrap()));
        script.count_overrun(&bad);
        assert_eq!(overruns(&script, fleet(1_000).chain([sibling])).await, 32 + 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_proven_sender_overtakes_newcomers_and_suspects() {
        let (script, honest) = (Script::new(""), up(&id("valve")));
        script.trust(&honest);
        for alternating in fleet(100) {
            script.count_overrun(&alternating);
            script.trust(&alternating);
        }
        let ahead = async {
            sleep(Duration::from_millis(10)).await;
            let before = script.overruns.load(Ordering::Relaxed);
            assert!(script.admit(&honest).await.is_ok());
            script.overruns.load(Ordering::Relaxed) - before
        };
        let (all, ahead) = tokio::join!(overruns(&script, fleet(300)), ahead);
        assert!(all == 300 && ahead <= 2, "{ahead} of {all}");
    }
}
