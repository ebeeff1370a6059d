//! Tests a node that returns while devices go on publishing.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drover_tests::clients::{Admin, Device};
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until, until_ok};
use tokio::time::Instant;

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
    let (mut nodes, device) = begin_outage(outage_log, snapshot_rate, HISTORY_BYTES).await?;
    nodes.restart(2)?;
    Ok((nodes, device))
}

/// Kills the third node, and stores this many bytes of history.
async fn begin_outage(
    outage_log: &str,
    snapshot_rate: &str,
    bytes: u64,
) -> Result<(Nodes, Device)> {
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
        let body: Vec<u8> = (0..bytes / MESSAGES).map(|_| rand::random()).collect();
        device.publish(&topic, &body).await?;
    }
    Ok((nodes, device))
}

/// The entries that the third node lacks.
async fn lag_of_third(admin: &Admin) -> Result<u64> {
    let status = admin.status().await?;
    let shard = status.shards.iter().find(|it| it.shard.is_some()).context("a shard")?;
    shard.replicas.iter().find(|it| it.node == 3).and_then(|it| it.lag).context("no answer")
}

/// The bytes of all snapshots that the other two have sent.
async fn snapshot_bytes(nodes: &Nodes) -> u64 {
    metric(nodes, 0, SNAPSHOT_BYTES).await + metric(nodes, 1, SNAPSHOT_BYTES).await
}

/// Lets the node catch up under load. Returns the bytes of all snapshots.
async fn snapshot_bytes_after_an_outage(outage_log: &str) -> Result<u64> {
    let (nodes, mut device) = outage(outage_log, "256KiB").await?;
    let (admin, topic) = (nodes.admin(0)?, device.events());
    let lag = async || {
        for _ in 0..5 {
            device.publish(&topic, b"21.5").await?;
        }
        lag_of_third(&admin).await
    };
    until("the follower to catch up", lag, |lag| lag.as_ref().is_ok_and(|lag| *lag < 10)).await?;
    Ok(snapshot_bytes(&nodes).await)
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

/// The snapshot takes four seconds. The disk fills up in the first of them, and has room again right after the refusal.
#[needs("cores", "namespaces")]
#[tokio::test]
async fn a_follower_without_room_for_a_snapshot_says_so_and_its_leader_pauses() -> Result<()> {
    const BYTES: u64 = 4 * HISTORY_BYTES;
    const REFUSAL: &str = "cannot store a snapshot";
    const PAUSE_MIN: Duration = Duration::from_secs(10);
    let (mut nodes, _device) = begin_outage("0", "1MiB", BYTES).await?;
    nodes.set_disk(2, "288m");
    nodes.set(2, "storage.reserve", "192MiB");
    nodes.set(2, "storage.memtables", "8MiB");
    let before = snapshot_bytes(&nodes).await;
    nodes.restart(2)?;
    let sent = async || snapshot_bytes(&nodes).await - before;
    until("the snapshot to begin", sent, |sent| *sent >= BYTES / 32).await;

    // This leaves less than half of the reserve, but enough for the node's own writes.
    let filler = nodes.store(2)?.join("filler");
    fs::write(&filler, vec![0_u8; 192 << 20])?;
    let log = until("the refusal", async || nodes.log(2), |log| log.contains(REFUSAL)).await;
    let refused = Instant::now();
    fs::remove_file(&filler)?;
    assert!(log.lines().any(|line| line.contains(REFUSAL) && line.contains("make room")), "{log}");

    let ready = async || nodes.get(2, "/readyz").await.map_err(|error| error.to_string());
    let is_behind = |it: &Result<_, String>| it.as_ref().is_err_and(|it| it.contains("caught up"));
    until("it to be unready though it has room", ready, is_behind).await.ok();

    let admin = nodes.admin(0)?;
    let lag = async || lag_of_third(&admin).await;
    until("the follower to catch up", lag, |lag| lag.as_ref().is_ok_and(|lag| *lag < 10)).await?;
    nodes.until_ready().await;
    let (waited, sent) = (refused.elapsed(), snapshot_bytes(&nodes).await - before);
    eprintln!("{sent} bytes of snapshots, and caught up {waited:?} after the refusal");
    assert!(waited >= PAUSE_MIN, "the leader has not paused");
    assert!(sent < 2 * BYTES, "a part of a snapshot and a whole one are enough");
    Ok(())
}

#[tokio::test]
async fn a_short_outage_needs_no_snapshot() -> Result<()> {
    assert_eq!(snapshot_bytes_after_an_outage("256MiB").await?, 0);
    Ok(())
}
