//! Tests a node that returns while devices go on publishing.

use anyhow::{Context as _, Result};
use drover_tests::clients::Device;
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until, until_ok};

use crate::firmware_devices::metric;

const SNAPSHOT_BYTES: &str = "raft_snapshot_bytes_sent_total";
const HISTORY_BYTES: u64 = 1 << 20;
const MESSAGES: u64 = 128;

/// The nodes that the failure detector has last reported in this log.
fn suspects(log: &str) -> String {
    let report = log.lines().rfind(|line| line.contains("contact with other nodes has changed"));
    report.and_then(|line| line.rsplit("nodes").next()).unwrap_or_default().to_owned()
}

/// Stores history while the third node is down, and starts it again.
async fn outage(outage_log: &str, snapshot_rate: &str) -> Result<(Nodes, Device)> {
    let settings = [
        ("raft.log_entries_kept", "10"),
        ("raft.snapshot_rate", snapshot_rate),
        ("raft.outage_log", outage_log),
        ("stop.drain", "5s"),
    ];
    let mut nodes = Nodes::start_in(3, Layout { shards: 1, groups: 1 }, &settings).await?;
    let key = nodes.admin(0)?.create_device("meter").await?;
    nodes.kill(2)?;
    // Until a follower counts as absent, its leader keeps the log for it, whatever `outage_log` says.
    let has_third = |list: &String| list.split(['[', ',', ']']).any(|node| node == "3");
    for index in 0..2 {
        let suspects = async || suspects(&nodes.log(index));
        until("the failure to be noticed", suspects, has_third).await;
    }
    until_ok("a leader", async || Device::connect(nodes.mqtt(0), "meter", &key).await.map(drop))
        .await;
    let mut device = Device::connect(nodes.mqtt(0), "meter", &key).await?;
    let topic = device.events();
    for _ in 0..MESSAGES {
        // Random data cannot be compressed.
        let body: Vec<u8> = (0..HISTORY_BYTES / MESSAGES).map(|_| rand::random()).collect();
        device.publish(&topic, &body).await?;
    }
    nodes.restart(2)?;
    Ok((nodes, device))
}

/// Lets the node catch up under load. Returns the bytes of all snapshots.
async fn snapshot_bytes_after_an_outage(outage_log: &str) -> Result<u64> {
    let (nodes, mut device) = outage(outage_log, "256KiB").await?;
    let (admin, topic) = (nodes.admin(0)?, device.events());
    let lag = async || {
        for _ in 0..5 {
            device.publish(&topic, b"21.5").await?;
        }
        let status = admin.status().await?;
        let shard = status.shards.iter().find(|it| it.shard.is_some()).context("a shard")?;
        shard.replicas.iter().find(|it| it.node == 3).and_then(|it| it.lag).context("no answer")
    };
    until("the follower to catch up", lag, |lag| lag.as_ref().is_ok_and(|lag| *lag < 10)).await?;
    Ok(metric(&nodes, 0, SNAPSHOT_BYTES).await + metric(&nodes, 1, SNAPSHOT_BYTES).await)
}

#[needs("time")]
#[tokio::test]
async fn one_snapshot_is_enough_although_it_takes_longer_than_the_kept_entries_last() -> Result<()>
{
    let sent = snapshot_bytes_after_an_outage("0").await?;
    assert!((HISTORY_BYTES..2 * HISTORY_BYTES).contains(&sent), "{sent}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_node_that_is_behind_is_not_ready_and_holds_up_the_drain_of_another() -> Result<()> {
    let (mut nodes, _device) = outage("0", "4KiB").await?;
    let readiness = async || format!("{:?}", nodes.get(2, "/readyz").await);
    until("the reason", readiness, |answer| answer.contains("is catching up")).await;
    let drain = ["cluster", "drain", "2", "--keep-replicas", "--wait", "--wait-timeout", "3s"];
    let refusal = async || nodes.drover(0, &drain).await.expect_err("it is needed").to_string();
    until("the reason", refusal, |text| text.contains("until node 3 has caught up")).await;
    nodes.drover(1, &["cluster", "undrain", "2"]).await?;
    nodes.stop(1)?;
    let log = nodes.log(1);
    assert!(
        log.contains("is needed for a majority") && !log.contains("drained this node"),
        "{log}"
    );
    Ok(())
}

#[tokio::test]
async fn a_short_outage_needs_no_snapshot() -> Result<()> {
    assert_eq!(snapshot_bytes_after_an_outage("256MiB").await?, 0);
    Ok(())
}
