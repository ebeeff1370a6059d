//! A node that has run for hours or for a year. Its store is filled while it is stopped.

use super::store;
use super::traffic::Traffic;
use crate::bench::hub::{DEVICES, RESTART_TIMEOUT};
use crate::fleet::Fleet;
use crate::nodes::backend::Backend;
use crate::nodes::{NodeSetup, Nodes};

pub(super) struct History {
    pub(super) nodes: Nodes,
    pub(super) fleet: Fleet,
    pub(super) backend: Backend,
    pub(super) traffic: Traffic,
}

impl History {
    pub(super) async fn start(traffic: Traffic) -> anyhow::Result<Self> {
        let setup = NodeSetup::default().with("DROVER_RETENTION__BYTES", "64GiB").without_delay();
        let mut nodes = Nodes::start_at(vec![setup], traffic.shards).await?;
        nodes.kill(0).await?;
        store::fill(&nodes.data(0).join("store"), traffic).await?;
        nodes.restart(0)?;
        nodes.until_led(RESTART_TIMEOUT).await?;
        let (fleet, backend) = (nodes.fleet(DEVICES), nodes.admin().backends().remove(0));
        Ok(Self { nodes, fleet, backend, traffic })
    }
}
