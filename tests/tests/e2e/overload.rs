//! Tests an overloaded hub: devices wait longer, and lose neither their connection nor an answer.
//! Also tests the devices with which the benchmarks measure recovery.

use std::time::Duration;

use anyhow::{Result, ensure};
use drover_chaos::load::field::{Counts, Failures, Field, Habits, Resends, Will};
use drover_chaos::load::{Kind, closed};
use drover_chaos::nodes::{Nodes, Shape};
use drover_chaos::peers::until_ok;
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

#[tokio::test]
async fn the_devices_of_the_benchmarks_come_back_after_a_kill_and_leave_wills() -> Result<()> {
    const DEVICES: usize = 8;
    let mut nodes = Nodes::start(&Shape { nodes: 1, shards: 1, groups: None }).await?;
    let (fleet, patience) = (nodes.fleet("field-{n}"), Duration::from_mins(1));
    nodes.admin().create_devices(&fleet, 0..DEVICES).await?;
    let habits = Habits { every: Duration::from_millis(100), resends: Resends::All };
    let field = Field::start(&fleet, 0..DEVICES, habits);
    let mut seen = Counts::default();
    let mut until_served = async |closed: u64| {
        seen.latencies_us.clear();
        until_ok("the devices are served", patience, async || {
            seen.online = 0;
            seen.add(field.look());
            ensure!(Failures::sum(seen.failures.clone()).closed == closed, "{seen:?}");
            // More than the ten samples that each has kept, so they have also pinged.
            ensure!(seen.online == DEVICES && seen.latencies_us.len() > 15 * DEVICES, "{seen:?}");
            Ok(())
        })
        .await
    };
    until_served(0).await?;
    nodes.kill(0).await?;
    nodes.restart(0)?;
    until_served(DEVICES as u64).await?;
    for device in [0, 4] {
        ensure!(seen.revoked.contains(&Will { device, attempt: 0 }), "{:?}", seen.revoked);
    }

    drop(field);
    until_ok("the wills of the last connections are stored", patience, async || {
        let messages = nodes.admin().stream(0, 0, u64::MAX).await?;
        let wills = messages.iter().filter_map(|it| serde_json::from_slice::<Will>(&it.body).ok());
        let last: Vec<_> = wills.filter(|will| !seen.revoked.contains(will)).collect();
        ensure!(last.len() == 2, "{last:?}");
        Ok(())
    })
    .await
}
