//! A codec in JavaScript, with its queue and the penalties of its senders (`docs/decisions/0089`).
//!
//! An overrun counts against the sender of the input. The codec itself is never switched off, because other devices need it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_cluster::admission::{Holder, Rate, Rates};
use drover_cluster::hub::audit::current_holder;
use drover_core::ids::DeviceId;
use metrics::counter;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::metrics::CODEC_OVERRUNS;

/// The third overrun suspends a sender for about a minute. Good messages in between earn nothing.
const OF_SENDER: Rate = Rate { per_second: 1.0 / 60.0, burst: 2.0 };
/// A gateway can invent children, so it also pays for them. Twenty bad children do not suspend their siblings.
const OF_GATEWAY: Rate = Rate { per_second: 0.5, burst: 64.0 };
/// After an overrun of its own, an identity's call fails if this many others happen while it waits. That limits the backlog of a
/// codec that fails for a whole fleet. An identity whose last call kept the limits never fails because of others.
const OVERRUNS_AHEAD_MAX: u64 = 32;
/// The same for an identity's first call: about a minute. A longer wait would keep a fleet's messages from being stored.
const OVERRUNS_AHEAD_OF_FIRST_MAX: u64 = 256;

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
    /// How many overruns the next call of each identity waits for.
    patience: parking_lot::Mutex<BTreeMap<Holder, u64>>,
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
}

impl Script {
    pub(crate) fn new(source: &str) -> Self {
        let penalties = || Penalties {
            senders: Rates::new("codec overruns", OF_SENDER),
            gateways: Rates::new("codec overruns of gateways", OF_GATEWAY),
            patience: parking_lot::Mutex::default(),
        };
        Self {
            source: source.into(),
            turn: Arc::default(),
            overruns: AtomicU64::new(0),
            penalties: [penalties(), penalties()],
        }
    }

    /// Waits until it is the sender's turn. An error says why its call must not run. An identity must have one call here at a time.
    pub(super) async fn admit(&self, sender: &Sender) -> Result<OwnedMutexGuard<()>, String> {
        for (rates, holder) in self.accounts(sender) {
            rates.try_spend(holder, 0).map_err(|_| {
                "the codec is suspended for this sender for up to a minute, because its input keeps breaking limits"
            })?;
        }
        let before = self.overruns.load(Ordering::Relaxed);
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let patience = self.penalties(sender).patience.lock().get(&sender.identity).copied();
        let ahead = self.overruns.load(Ordering::Relaxed) - before;
        if ahead >= patience.unwrap_or(OVERRUNS_AHEAD_OF_FIRST_MAX) {
            return Err("the codec breaks limits for many devices: correct it".to_owned());
        }
        Ok(turn)
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// Notes a call that has kept the limits.
    pub(super) fn trust(&self, sender: &Sender) {
        self.penalties(sender).patience.lock().insert(sender.identity.clone(), u64::MAX);
    }

    pub(super) fn count_overrun(&self, sender: &Sender) {
        self.penalties(sender).patience.lock().insert(sender.identity.clone(), OVERRUNS_AHEAD_MAX);
        counter!(CODEC_OVERRUNS).increment(1);
        self.overruns.fetch_add(1, Ordering::Relaxed);
        for (rates, holder) in self.accounts(sender) {
            rates.charge(holder, 1);
        }
    }

    fn penalties(&self, sender: &Sender) -> &Penalties {
        &self.penalties[sender.direction as usize]
    }

    fn accounts<'a>(&'a self, sender: &'a Sender) -> [(&'a Rates, &'a Holder); 2] {
        let Penalties { senders, gateways, .. } = self.penalties(sender);
        [(senders, &sender.own), (gateways, &sender.identity)]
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
    use std::time::Duration;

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
        assert_eq!(overruns(&script, senders).await, 65 + 1);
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
        assert_eq!(overruns(&script, fleet(300)).await, 256);
        assert_eq!(overruns(&script, fleet(100)).await, 32);
        assert!(script.admit(&up(&id("pump-99"))).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_device_whose_last_call_kept_the_limits_runs_behind_any_flood() {
        let (script, honest) = (Script::new(""), up(&id("valve")));
        script.trust(&honest);
        assert_eq!(overruns(&script, fleet(300).chain([honest])).await, 256 + 1);
    }
}
