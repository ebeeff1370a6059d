//! Tests an overloaded hub: devices wait longer, and lose neither their connection nor an answer.

use std::time::Duration;

use anyhow::{Result, ensure};
use drover_chaos::load::{Kind, closed};
use drover_chaos::nodes::{Nodes, Shape};
use drover_chaos::process;

/// Twenty times the connections that keep two cores busy.
const CONNECTIONS: usize = 2_000;
const FILES: u32 = 65_536;

#[drover_tests::needs("cores")]
#[tokio::test]
async fn devices_that_ask_for_more_than_can_be_done_wait_and_stay_connected() -> Result<()> {
    process::raise_file_limit(FILES).await?;
    let mut nodes = Nodes::start(&Shape { nodes: 3, shards: 0, groups: None }).await?;
    let fleet = nodes.fleet("crowd-{n}");
    nodes.admin().create_devices(&fleet, 0..CONNECTIONS).await?;
    let plan = closed::Plan::new(Kind::Telemetry, CONNECTIONS, 1, Duration::from_secs(10));
    let report = closed::run(&fleet, &plan).await?;
    ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
    ensure!(report.acked > 0, "{report}");
    nodes.check_alive()
}
