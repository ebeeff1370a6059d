//! Opens silent connections, half handshakes and endless calls at every port of a node. There are more than the node has permits
//! for, and each is renewed as soon as the node closes it.
//!
//! These clients have no credentials, so they must not disturb others. A connected device stays connected, new devices connect,
//! operators get answers, and the node keeps its peers. All of these use other source addresses than the strangers.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::poison::{ANSWER_MAX, stand_by};
use super::seen::Seen;
use crate::fleet::Fleet;
use crate::mqtt::link::Tls;
use crate::net::lab::Lab;
use crate::nodes::admin::Admin;
use crate::nodes::{Nodes, Ports};
use crate::strangers::{Crowd, HALF_CONNECT, HALF_HANDSHAKE, HALF_REQUEST, call_without_end};

/// Permits for devices that have not logged in yet. Enough for a herd of 300 devices, and few enough to fill.
const HANDSHAKES: usize = 400;
/// Silent connections at each port for devices, and as many half handshakes.
const AT_DEVICES: usize = HANDSHAKES / 2;
/// The same for each other port. All of them have fewer permits.
const AT_OTHERS: usize = 100;
/// Connections with calls that never end.
const CALLERS: usize = 20;
const PAUSE: Duration = Duration::from_millis(200);
const NAME: &str = "guest-besieged-{n}";
/// The device that stays connected.
const BYSTANDER: usize = 0;
/// The device that keeps reconnecting.
const NEWCOMER: usize = 1;

/// Settings that lower the nodes' limits, so that a few hundred sockets exceed them.
pub(super) fn settings() -> impl Iterator<Item = (String, String)> {
    [("DROVER_LIMITS__HANDSHAKES".to_owned(), HANDSHAKES.to_string())].into_iter()
}

/// Registers the devices. This needs a healthy cluster.
pub(super) async fn register(nodes: &Nodes) -> anyhow::Result<()> {
    nodes.admin().create_devices(&nodes.fleet(NAME), BYSTANDER..NEWCOMER + 1).await
}

/// All strangers and the other clients at one node.
pub(super) struct Siege {
    fleet: Fleet,
    admin: Admin,
    tls: Tls,
    ports: Ports,
    node: usize,
}

impl Siege {
    pub(super) fn of(nodes: &Nodes, node: usize) -> anyhow::Result<Self> {
        let (fleet, admin, tls) = (nodes.fleet(NAME), nodes.admin().clone(), nodes.tls()?);
        Ok(Self { fleet, admin, tls, ports: nodes.ports(node), node })
    }

    /// Runs all clients until the faults are `over`.
    pub(super) async fn endure(self, over: watch::Receiver<bool>) -> anyhow::Result<Seen> {
        let crowds = self.crowds();
        let _callers = call_without_end(&self.tls, self.ports.admin, CALLERS);
        let bystander = stand_by(&self.fleet, BYSTANDER, self.node, &over);
        let noticed = tokio::join!(bystander, self.come(&over), self.operate(&over));
        let noticed = noticed.0.and(noticed.1).and(noticed.2).err();
        let closed = crowds.iter().map(Crowd::closed).sum();
        let detail = format!("{closed} connections of strangers were closed");
        Ok(Seen::of(closed, detail).suffering(noticed))
    }

    fn crowds(&self) -> Vec<Crowd> {
        let Ports { mqtt, mqtts, amqps, admin, peer, http } = self.ports;
        let source = if mqtt.ip().is_loopback() {
            Ipv4Addr::new(127, 0, 0, 99)
        } else {
            Lab::stranger_address()
        };
        let ports = [
            (mqtt, AT_DEVICES, HALF_CONNECT),
            (mqtts, AT_DEVICES, HALF_HANDSHAKE),
            (amqps, AT_OTHERS, HALF_HANDSHAKE),
            (admin, AT_OTHERS, HALF_HANDSHAKE),
            (peer, AT_OTHERS, HALF_HANDSHAKE),
            // In a network namespace, a node serves its metrics only inside it, so this port gets no strangers.
            (http, AT_OTHERS, HALF_REQUEST),
        ];
        let gather = |(port, count, words)| {
            let source = Some(IpAddr::V4(source));
            [Crowd::gather(count, port, source, b""), Crowd::gather(count, port, source, words)]
        };
        ports.into_iter().flat_map(gather).collect()
    }

    /// Connects a device again and again.
    async fn come(&self, over: &watch::Receiver<bool>) -> Result<(), String> {
        let address = self.fleet.addresses[self.node];
        while !*over.borrow() {
            match timeout(ANSWER_MAX, self.fleet.connect_to(NEWCOMER, address)).await {
                Ok(Ok(_link)) => sleep(PAUSE).await,
                Ok(Err(error)) => return Err(format!("a newcomer was turned away: {error:#}")),
                Err(_) => return Err(format!("a newcomer got no answer in {ANSWER_MAX:?}")),
            }
        }
        Ok(())
    }

    /// Asks for the cluster's status as an operator, with a new connection each time.
    async fn operate(&self, over: &watch::Receiver<bool>) -> Result<(), String> {
        while !*over.borrow() {
            match timeout(ANSWER_MAX, self.admin.anew().status_at(self.node)).await {
                Ok(Ok(_)) => sleep(PAUSE).await,
                Ok(Err(error)) => return Err(format!("an operator was refused: {error:#}")),
                Err(_) => return Err(format!("an operator got no answer in {ANSWER_MAX:?}")),
            }
        }
        Ok(())
    }
}
