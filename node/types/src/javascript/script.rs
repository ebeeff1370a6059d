//! A codec in JavaScript, with its queue and the penalties of its senders (`docs/decisions/0089`).
//!
//! An overrun counts against the sender of the input. The codec itself is never switched off, because other devices need it.
//! The overruns of others can delay a call, but never fail it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_cluster::admission::{Holder, Rate, Rates};
use drover_cluster::hub::audit::current_holder;
use drover_core::ids::DeviceId;
use metrics::counter;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

use crate::metrics::CODEC_OVERRUNS;

/// The third overrun suspends a sender for about a minute. Good messages in between earn nothing.
const OF_SENDER: Rate = Rate { per_second: 1.0 / 60.0, burst: 2.0 };
/// A gateway can invent children, so it also pays for them. Its calls wait while it is in debt.
const OF_GATEWAY: Rate = Rate { per_second: 0.5, burst: 64.0 };
/// If a sender's last call overran, its next one fails after it has waited for this many overruns. That limits the backlog of a
/// codec that fails for a whole fleet.
const OVERRUNS_AHEAD_MAX: u64 = 32;
/// For this long after an overrun, good calls do not make an identity proven. Otherwise it could alternate good and bad input.
const PROBATION: Duration = Duration::from_mins(10);
/// A newcomer that has waited for this many overruns shows an overload. An identity is a newcomer once, so it cannot prolong that.
const OVERRUNS_OF_OVERLOAD: u64 = 8;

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
    gateways: Rates,
    records: parking_lot::Mutex<Records>,
    /// Identities without a [`Standing`] share one place in the script's queue, however many they are.
    newcomers: Arc<Mutex<()>>,
    /// So do the suspects.
    suspects: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Records {
    identities: BTreeMap<Holder, Standing>,
    /// The senders whose last call overran, with its time.
    culprits: BTreeMap<Holder, Instant>,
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
    /// Whether the messages of new senders wait behind many overruns.
    pub(super) shows_overload: bool,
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

impl Sender {
    /// In a trial or an example, the caller of the request pays, whichever device it names.
    pub(super) fn new(device: Option<&DeviceId>, direction: Direction) -> Self {
        let (own, identity) = match (current_holder(), device) {
            (Holder::Hub, Some(device)) => (Holder::Device(device.owner()), Holder::device(device)),
            (caller, _) => (caller.clone(), caller),
        };
        Self { own, identity, direction }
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
            gateways: Rates::new("codec overruns of gateways", OF_GATEWAY),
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
        let Penalties { senders, gateways, records, newcomers, suspects } = self.penalties(sender);
        senders.try_spend(&sender.own, 0).map_err(|_| {
            "the codec is suspended for this sender for up to a minute, because its input keeps breaking limits"
        })?;
        // With this patience it cannot fail.
        gateways.spend(&sender.identity, 0, Duration::MAX).await.ok();
        let before = self.overruns.load(Ordering::Relaxed);
        let standing = records.lock().identities.get(&sender.identity).copied();
        let shared_place = match standing {
            Some(Standing::Proven) => None,
            Some(Standing::Suspect(_)) => Some(Arc::clone(suspects).lock_owned().await),
            None => Some(Arc::clone(newcomers).lock_owned().await),
        };
        let ahead = self.overruns.load(Ordering::Relaxed) - before;
        if ahead >= OVERRUNS_AHEAD_MAX && records.lock().culprits.contains_key(&sender.own) {
            return Err("the codec breaks limits for many devices: correct it".to_owned());
        }
        let shows_overload =
            standing.is_none() && sender.is_uplink() && ahead >= OVERRUNS_OF_OVERLOAD;
        Ok(Admission {
            turn: Arc::clone(&self.turn).lock_owned().await,
            shared_place,
            shows_overload,
        })
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// Notes a call that has kept the limits.
    pub(super) fn trust(&self, sender: &Sender) {
        let mut records = self.penalties(sender).records.lock();
        records.culprits.remove(&sender.own);
        let standing =
            records.identities.entry(sender.identity.clone()).or_insert(Standing::Proven);
        if matches!(*standing, Standing::Suspect(since) if since.elapsed() >= PROBATION) {
            *standing = Standing::Proven;
        }
    }

    pub(super) fn count_overrun(&self, sender: &Sender) {
        let Penalties { senders, gateways, records, .. } = self.penalties(sender);
        counter!(CODEC_OVERRUNS).increment(1);
        self.overruns.fetch_add(1, Ordering::Relaxed);
        senders.charge(&sender.own, 1);
        gateways.charge(&sender.identity, 1);
        let (mut records, now) = (records.lock(), Instant::now());
        let Records { identities, culprits } = &mut *records;
        identities.insert(sender.identity.clone(), Standing::Suspect(now));
        culprits.insert(sender.own.clone(), now);
        // Children expire, because a gateway can invent any number of them.
        if sender.own != sender.identity {
            culprits.retain(|own, at| now < *at + PROBATION || identities.contains_key(own));
        }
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
    use tokio::time::sleep;

    use super::*;

    fn id(name: &str) -> DeviceId {
        name.parse().unwrap()
    }

    fn up(device: &DeviceId) -> Sender {
        Sender::new(Some(device), Direction::Up)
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
    async fn a_child_is_suspended_alone_and_a_gateway_pays_for_invented_ones() {
        let script = Script::new("");
        let child = |number: u32| id("gateway").child(&number.to_string()).unwrap();
        assert_eq!(overruns(&script, (0..9).map(|_| up(&child(0)))).await, 3);
        let command = Sender::new(Some(&child(0)), Direction::Down);
        for other in [up(&child(1)), up(&id("gateway")), command] {
            assert!(script.admit(&other).await.is_ok(), "{other:?}");
        }
        sleep(Duration::from_mins(1)).await;
        assert!(script.admit(&up(&child(0))).await.is_ok());
        let senders = (1..200).map(child).chain([id("pump")]).map(|it| up(&it));
        let began = Instant::now();
        assert_eq!(overruns(&script, senders).await, 199 + 1);
        assert!(began.elapsed() >= Duration::from_secs(2 * (199 - 66)));
        assert!(script.admit(&up(&child(200))).await.is_ok(), "a sibling only waits");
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
    async fn a_flood_shows_an_overload_only_while_its_senders_are_new() {
        let script = Script::new("");
        for expected in [true, false] {
            let newcomer = async {
                sleep(Duration::from_millis(2)).await;
                script.admit(&up(&id("valve"))).await.unwrap().shows_overload
            };
            assert_eq!(tokio::join!(overruns(&script, fleet(30)), newcomer).1, expected);
        }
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
