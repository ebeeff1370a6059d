//! A node that has run for hours or for a year. Its store is filled while it is stopped.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::{DeleteDefinitionRequest, PutDefinitionRequest};

use super::store;
use super::traffic::Traffic;
use crate::bench::hub::{DEVICES, RESTART_TIMEOUT};
use crate::bench::sealing::counter;
use crate::fleet::Fleet;
use crate::nodes::backend::Backend;
use crate::nodes::{NodeSetup, Nodes};
use crate::peers::until_ok;

const PATIENCE: Duration = Duration::from_mins(20);

pub(super) struct History {
    pub(super) nodes: Nodes,
    pub(super) fleet: Fleet,
    pub(super) backend: Backend,
    pub(super) traffic: Traffic,
}

impl History {
    pub(super) async fn start(traffic: Traffic) -> anyhow::Result<Self> {
        // On slow cores, a scan of ten million bodies outlasts the default `sql.time`.
        let limits = [("DROVER_RETENTION__BYTES", "64GiB"), ("DROVER_SQL__TIME", "10m")];
        let environment = limits.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        // The commit delay would raise the p99 without scans, and so hide their effect.
        let setup = NodeSetup { environment, ..NodeSetup::default() }.without_delay();
        Self::start_at(setup, traffic).await
    }

    pub(super) async fn start_at(setup: NodeSetup, traffic: Traffic) -> anyhow::Result<Self> {
        let mut nodes = Nodes::start_at(vec![setup], traffic.shards).await?;
        nodes.kill(0).await?;
        store::fill(&nodes.data(0).join("store"), traffic).await?;
        nodes.restart(0)?;
        nodes.until_led(RESTART_TIMEOUT).await?;
        let (fleet, backend) = (nodes.fleet(DEVICES), nodes.admin().backends().remove(0));
        Ok(Self { nodes, fleet, backend, traffic })
    }

    /// Writes everything into a folder, by a route.
    pub(super) async fn export(&self, folder: &Path) -> anyhow::Result<()> {
        let document = serde_json::json!({
            "source": "telemetry",
            "url": format!("file://{}", folder.display()),
            "format": "parquet",
            "start": "beginning",
            "every": "1s",
        });
        let (kind, name) = ("route".to_owned(), "archive".to_owned());
        let delete = DeleteDefinitionRequest {
            kind: kind.clone(),
            name: name.clone(),
            ..Default::default()
        };
        let put = PutDefinitionRequest {
            kind,
            name,
            document: document.to_string(),
            ..Default::default()
        };
        self.backend.definitions.clone().put_definition(put).await?;
        until_ok("all messages are exported", PATIENCE, async || {
            let sent = counter(&self.nodes, 0, "drover_consumers_sent_messages_total").await?;
            ensure!(sent >= self.traffic.messages() as f64, "{sent} are");
            Ok(())
        })
        .await?;
        self.backend.definitions.clone().delete_definition(delete).await?;
        Ok(())
    }
}
