//! The workload for the broker, which the simulation and `chaos run` share. Its clients speak plain MQTT, and move from node to node.
//!
//! A device and a back end publish (`publisher`). Persistent sessions subscribe, and probes read the retained messages
//! (`subscriber`). They all report to one [`Checker`](crate::promises::broker::Checker).

mod publisher;
mod stage;
mod subscriber;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, join3};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::publisher::{FORGED, Publisher};
pub use self::stage::Site;
use self::stage::Stage;
use self::subscriber::{Subscriber, Subscription, probe};
use crate::promises::broker::{Broker, Kind};

/// The devices. They are guests, so the checks of telemetry leave their messages out.
pub const DEVICES: [&str; 2] = [PLUG, LAMP];
/// It has topics that its devices own, and common ones.
pub const DEVICE_TYPE: &str = "tasmota";

const PLUG: &str = "guest-plug";
const LAMP: &str = "guest-lamp";
/// The user that may use all topics.
const WIDE: &str = "wide";
/// The user that may only read `jobs/#`.
const NARROW: &str = "narrow";
/// The starts of the client ids that use MQTT 5 where the site has it. So messages pass between the versions in both directions.
const OF_VERSION_5: [&str; 4] = [PLUG, "archive", "worker-1", "probe-"];
const POLL: Duration = Duration::from_millis(50);

/// The topics of each publisher, with their QoS. They have several keys, so some are at home in other shards than their sender.
const OF_PLUG: [(&str, u8); 4] = [
    ("tele/guest-plug/exact", 2),
    ("tele/guest-plug/plain", 1),
    ("tasmota/discovery/plug", 2),
    (FORGED, 1),
];
const OF_BACK_END: [(&str, u8); 4] =
    [("cmnd/guest-lamp/exact", 2), ("jobs/exact", 2), ("jobs/plain", 1), ("orders/exact", 2)];

const WORKERS: Subscription =
    Subscription::new("workers", Kind::Group, "$share/workers/jobs/#", "jobs/");
/// The user, the client id and the subscription of each persistent subscriber.
const SUBSCRIBERS: [(&str, &str, Subscription); 5] = [
    (WIDE, "archive", Subscription::new("archive", Kind::Exact, "#", "")),
    (NARROW, "curious", Subscription::new("curious", Kind::Repeating, "#", "jobs/")),
    (LAMP, LAMP, Subscription::new(LAMP, Kind::Exact, "cmnd/guest-lamp/#", "cmnd/guest-lamp/")),
    (WIDE, "worker-1", WORKERS),
    (WIDE, "worker-2", WORKERS),
];

/// The names and grants of the users. Create them and the [`DEVICES`] before the workload runs.
pub fn users() -> [(&'static str, Value); 2] {
    [
        (WIDE, json!({"publish": ["#"], "subscribe": ["#"]})),
        (NARROW, json!({"subscribe": ["jobs/#"]})),
    ]
}

/// All clients of the broker in one run.
pub struct Workload<S> {
    stage: Stage<S>,
    subscribed: AtomicUsize,
}

impl<S: Site> Workload<S> {
    pub fn new(site: S) -> Self {
        Self { stage: Stage::new(site), subscribed: AtomicUsize::new(0) }
    }

    pub fn site(&self) -> &S {
        &self.stage.site
    }

    /// Runs until the site has stopped, and then until everything has arrived. The caller limits that time.
    pub async fn run(&self, mut draw: StdRng) {
        let mut fork = || StdRng::seed_from_u64(draw.random());
        let subscribers = SUBSCRIBERS.map(|(user, client_id, subscription)| {
            let subscriber = Subscriber::new(&self.stage, user, client_id, subscription);
            subscriber.run(&self.subscribed, fork())
        });
        let draws = [fork(), fork(), fork()];
        tokio::select! {
            biased;
            () = Box::pin(self.publish(draws)) => {}
            _ = join_all(subscribers) => {}
        }
    }

    /// Whether every persistent subscriber has its SUBACK. Nothing is published before.
    pub fn has_begun(&self) -> bool {
        self.subscribed.load(Ordering::Relaxed) == SUBSCRIBERS.len()
    }

    pub fn has_violations(&self) -> bool {
        self.stage.checker.lock().has_violations()
    }

    pub fn verdict(&self) -> Broker {
        self.stage.checker.lock().verdict()
    }

    async fn publish(&self, [first, second, mut draw]: [StdRng; 3]) {
        while !self.has_begun() {
            sleep(POLL).await;
        }
        let stage = &self.stage;
        let plug = Publisher::new(stage, PLUG, "tele/guest-plug/LWT", &OF_PLUG);
        let back_end = Publisher::new(stage, WIDE, "wills/back-end", &OF_BACK_END);
        let probes = async {
            while stage.site.is_running() {
                probe(stage, WIDE, &mut draw).await;
            }
        };
        join3(plug.run(first), back_end.run(second), probes).await;
        while stage.checker.lock().unretained().next().is_some() {
            probe(stage, WIDE, &mut draw).await;
        }
        while stage.checker.lock().missing().next().is_some() {
            sleep(POLL).await;
        }
    }
}
