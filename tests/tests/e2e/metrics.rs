//! Tests `/metrics` while the hub works: every documented metric exists and has a plausible value.

use anyhow::Result;
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::programs::checkout;
use drover_tests::{needs, until, until_ok};

const MESSAGES: u32 = 20;

async fn sum(nodes: &Nodes, running: &[usize], name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for index in running {
        // A counter may be missing until it has counted something.
        sum += metric(&nodes.get(*index, "/metrics").await?, name).unwrap_or_default();
    }
    Ok(sum)
}

async fn commands_are_counted_where_they_are_led(nodes: &Nodes, device: &mut Device) -> Result<()> {
    device.subscribe_commands(1).await?;
    nodes.admin(1)?.send_command("gauge-1", "open").await?;
    let received = device.command().await?;
    device.complete(&received).await?;
    for name in [
        "drover_actors_commands_queued_total",
        "drover_actors_commands_delivered_total",
        "drover_actors_commands_ended_total{ending=\"completed\"}",
        "drover_actors_mailbox_depth_count",
    ] {
        let counted = async || sum(nodes, &[0, 1, 2], name).await.unwrap_or_default();
        until(name, counted, |count| (*count - 1.0).abs() < f64::EPSILON).await;
    }
    Ok(())
}

#[tokio::test]
async fn each_promised_figure_is_there_and_true() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let key = nodes.admin(0)?.create_device("gauge-1").await?;
    let mut device = Device::connect(nodes.mqtt(0), "gauge-1", &key).await?;
    for number in 0..MESSAGES {
        device.send(&number.to_string()).await?;
    }
    let page = nodes.get(0, "/metrics").await?;
    for (what, name, expected) in [
        ("throughput", "drover_mqtt_messages_total", f64::from(MESSAGES)),
        ("acknowledgement latency", "drover_mqtt_ack_seconds_count", f64::from(MESSAGES)),
        ("sessions", "drover_actors_sessions", 1.0),
        ("connections", "drover_mqtt_connections", 1.0),
    ] {
        assert_eq!(metric(&page, name), Some(expected), "{what}");
    }
    for (what, name) in [
        ("fsync time", "drover_storage_fsync_seconds_sum"),
        ("fsync batch size", "drover_storage_sync_batch_size_count"),
        ("memory", "drover_process_resident_bytes"),
    ] {
        assert!(metric(&page, name).is_some_and(|value| value > 0.0), "{what}: {page}");
    }
    // Any of the nodes may lead the device's shard.
    let all = [0, 1, 2];
    for (what, name, at_least) in [
        ("actors", "drover_actors_active_devices", 1.0),
        ("entry size", "drover_actors_entry_changes_count", 1.0),
        ("leaders", "drover_raft_led_groups", 1.0),
    ] {
        let seen = until_ok(what, async || {
            let sum = sum(&nodes, &all, name).await?;
            anyhow::ensure!(sum >= at_least, "{name} is {sum}");
            Ok(sum)
        });
        seen.await;
    }
    assert!(!page.contains("gauge-1"), "no device is named");
    commands_are_counted_where_they_are_led(&nodes, &mut device).await?;

    nodes.kill(2)?;
    let address = nodes.mqtt(0);
    until_ok("the others to go on", async || {
        Device::connect(address, "gauge-1", &key).await?.send("one is away").await
    })
    .await;
    let behind = |name| sum(&nodes, &[0, 1], name);
    until(
        "a replica that is away to be seen as behind",
        async || {
            let lag = behind("drover_raft_replica_lag_entries").await.unwrap_or_default();
            lag + behind("drover_raft_silent_replicas").await.unwrap_or_default()
        },
        |behind| *behind > 0.0,
    )
    .await;
    Ok(())
}

/// An alert on a missing metric never fires, and the first event may already be a failure.
#[tokio::test]
async fn each_documented_metric_is_there_before_anything_has_happened() -> Result<()> {
    let nodes = Nodes::start_without_cluster(1)?;
    let documented = std::fs::read_to_string(checkout().join("docs/reference/metrics.md"))?;
    let rows = documented.lines().filter_map(|line| line.strip_prefix("| `drover_"));
    let names: Vec<_> =
        rows.filter_map(|row| Some(format!("drover_{}", row.split_once('`')?.0))).collect();
    assert!(names.len() > 40, "the table was not found: {names:?}");
    let is_shown = |page: &str, name: &str| {
        let values = page.lines().filter_map(|line| line.strip_prefix(name));
        let mut values = values.map(|rest| rest.trim_start_matches("_count"));
        values.any(|rest| rest.starts_with([' ', '{']))
    };
    let missing = async || {
        let Ok(page) = nodes.get(0, "/metrics").await else { return names.clone() };
        names.iter().filter(|name| !is_shown(&page, name)).cloned().collect()
    };
    until("all metrics to be shown", missing, Vec::is_empty).await;

    let page = nodes.get(0, "/metrics").await?;
    for certificate in ["server", "peer"] {
        let name = format!("drover_tls_expiry_seconds{{certificate=\"{certificate}\"}}");
        let left = metric(&page, &name);
        assert!(left.is_some_and(|left| left > 86_400.0), "{certificate}: {left:?}");
    }
    for name in ["free", "disk", "memtable"].map(|it| format!("drover_storage_{it}_bytes")) {
        assert!(metric(&page, &name).is_some_and(|bytes| bytes > 0.0), "{name}");
    }
    assert_eq!(metric(&page, "drover_storage_failures_total"), Some(0.0));
    Ok(())
}

async fn leaderless(nodes: &Nodes) -> Option<f64> {
    metric(&nodes.get(0, "/metrics").await.ok()?, "drover_raft_leaderless_groups")
}

#[needs("time")]
#[tokio::test]
async fn a_group_that_has_lost_its_leader_is_counted() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    until(
        "each group to have a leader",
        async || leaderless(&nodes).await,
        |count| *count == Some(0.0),
    )
    .await;
    nodes.kill(1)?;
    nodes.kill(2)?;
    until(
        "the loss of a majority to be seen",
        async || leaderless(&nodes).await,
        |count| count.is_some_and(|count| count > 0.0),
    )
    .await;
    Ok(())
}
