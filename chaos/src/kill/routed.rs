//! Checks routes to an external system: everything in the streams of a run must have arrived there by its end.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use drover_core::message::Source;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::net::lab::Lab;
use crate::nodes::Nodes;
use crate::promises::p9_routes::{self, Item, Routes};
use crate::receiver::Receiver;

const SOURCES: [Source; 2] = [Source::Telemetry, Source::TwinChanges];
/// The receiver refuses one in this many requests.
const REFUSED_OF: u64 = 13;
/// Enough time for a route whose back-off has grown to half a minute.
const PATIENCE: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Routed {
    /// By route, in the order of arrival.
    arrived: Arc<Mutex<BTreeMap<String, Vec<Item>>>>,
    _collecting: JoinSet<()>,
}

/// Starts a receiver that the nodes can reach.
pub(super) async fn receiver(nodes: &Nodes, refused_of: u64) -> anyhow::Result<Receiver> {
    Receiver::start(own_address(nodes), refused_of).await
}

/// Where the nodes reach this process. From their own network namespaces, that is the address of the clients' namespace.
pub(super) fn own_address(nodes: &Nodes) -> IpAddr {
    let node = nodes.ports(0).mqtt.ip();
    if node.is_loopback() { node } else { Lab::client_address().into() }
}

/// Keeps only what the check needs, because the whole events of an hour would take gigabytes.
async fn collect(receiver: Receiver, arrived: Arc<Mutex<BTreeMap<String, Vec<Item>>>>) {
    loop {
        for taken in receiver.drain() {
            let item = Item::of_event(&taken.event);
            arrived.lock().entry(taken.path).or_default().extend(item);
        }
        sleep(PAUSE).await;
    }
}

impl Routed {
    /// Creates the routes. They also send the history that the hub has already.
    pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        let receiver = receiver(nodes, REFUSED_OF).await?;
        for name in SOURCES.map(Source::name) {
            let route = json!({"source": name, "url": receiver.url(name), "start": "beginning"});
            nodes.admin().define("route", name, &route.to_string()).await?;
        }
        let (arrived, mut collecting) = (Arc::default(), JoinSet::new());
        collecting.spawn(collect(receiver, Arc::clone(&arrived)));
        Ok(Self { arrived, _collecting: collecting })
    }

    /// Waits until everything has arrived or [`PATIENCE`] is over, and checks the result.
    pub(super) async fn check(&self, stored: &BTreeMap<Source, Vec<Item>>) -> Routes {
        let given_up = Instant::now() + PATIENCE;
        let mut found = Routes::default();
        for source in SOURCES {
            let stored = stored.get(&source).map_or(&[][..], Vec::as_slice);
            let mut arrived = self.arrived(source);
            while !p9_routes::missing(stored, &arrived).is_empty() && Instant::now() < given_up {
                sleep(PAUSE).await;
                arrived = self.arrived(source);
            }
            let of_route = p9_routes::check(source.name(), stored, &arrived);
            found.arrived += of_route.arrived;
            found.repeated += of_route.repeated;
            found.violations.extend(of_route.violations);
        }
        found
    }

    fn arrived(&self, source: Source) -> Vec<Item> {
        self.arrived.lock().get(source.name()).cloned().unwrap_or_default()
    }
}
