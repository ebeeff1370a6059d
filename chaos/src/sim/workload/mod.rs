//! The clients at one node: connections of every device, and back ends.
//!
//! Every node opens connections for every device, so they keep taking over from each other. Some connections continue after they
//! were replaced, as on a node that is cut off. What they send must have no effect. At the end of a run, the mailboxes are
//! emptied, every device is connected (`presence`), and each node writes to every device and reads everything.

mod administration;
mod backends;
mod commands;
pub(super) mod content;
mod devices;
mod files;
mod meters;
mod pages;
mod presence;
mod removed_node;
mod repair;
mod rollouts;
mod splits;

use std::rc::Rc;
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::core::ids::DeviceId;
use futures::future::{join_all, join3, join4};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::time::sleep;

use self::content::states;
use super::history::{History, Phase, Section};
use super::network::Directory;
use super::operator::Operator;
use super::plan::{Plan, stream};
use crate::promises::twin_section::WriteCondition;

const BACK_ENDS: u64 = 2;
const POLL: Duration = Duration::from_millis(20);

/// The clients of one node, between two crashes.
pub(super) struct Workload {
    pub(super) node: u32,
    pub(super) cluster: Cluster,
    pub(super) plan: Rc<Plan>,
    pub(super) devices: Rc<Vec<DeviceId>>,
    pub(super) history: History,
    pub(super) directory: Directory,
    pub(super) operator: Operator,
}

impl Workload {
    pub(super) async fn run(&self, life: u64) {
        let draw = |client: u64| {
            let number = (u64::from(self.node) << 48) | (life << 16) | client;
            stream(self.plan.seed, "client", number)
        };
        let at_nodes = self.devices.len() - self.plan.socket_devices;
        let devices = (0..).zip(&self.devices[..at_nodes]);
        let connections = devices.map(|(client, device)| self.connect_often(device, draw(client)));
        let back_ends = (0..BACK_ENDS).map(|client| self.serve_often(draw(1000 + client)));
        let others = Box::pin(join3(self.back_up_often(draw(3000)), self.erase(), self.measure()));
        let clients = join4(join_all(connections), join_all(back_ends), self.read_slowly(), others);
        join4(clients, self.administer(), self.split_often(), self.roll_out(draw(2000))).await;
        while self.history.phase() < Phase::Final {
            sleep(POLL).await;
        }
        if self.operator.is_removed_node(self.node) {
            self.check_removed_node().await;
        } else {
            self.finish().await;
        }
        self.history.note(format_args!("node {} has finished", self.node));
        self.history.lock().finished.insert(self.node, true);
    }

    fn is_working(&self) -> bool {
        self.history.phase() == Phase::Load
    }

    async fn pause(&self, draw: &mut StdRng, times: u64) {
        let pause_ms = draw.random_range(0..=self.plan.pause_ms_max * times);
        sleep(Duration::from_millis(pause_ms)).await;
    }

    /// On the first member, empties the mailboxes and connects every device. Then each node writes to every device until that is
    /// accepted, and reads it. The simulation has a time limit for this.
    async fn finish(&self) {
        let mut connected = Vec::new();
        if self.operator.members().first() == Some(&self.node) {
            join_all(self.devices.iter().map(|device| self.empty_mailbox(device))).await;
            connected = self.connect_all().await;
        }
        for device in self.devices.iter() {
            while !self.write_desired(device, WriteCondition::None).await {
                sleep(POLL).await;
            }
            while self.read_twin(device).await.is_none() {
                sleep(POLL).await;
            }
        }
        self.check_connected(connected).await;
    }
}

/// Records the initial twin of a new device.
pub(super) async fn note_initial(cluster: &Cluster, device: &DeviceId, history: &History) {
    loop {
        if let Ok(twin) = cluster.twin(device).await {
            let (desired, reported) = states(&twin);
            let mut history = history.lock();
            history.initial.insert((device.to_string(), Section::Desired), desired);
            history.initial.insert((device.to_string(), Section::Reported), reported);
            return;
        }
        sleep(POLL).await;
    }
}
