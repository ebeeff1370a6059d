//! Tests `/metrics` while the hub works: every documented metric exists and has a plausible value.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use drover_chaos::http::metric;
use drover_chaos::ports;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running, checkout};
use drover_tests::{needs, until, until_ok};
use serde_json::Value;
use tokio::process::Command;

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
        "drover_actors_commands_ended_total{status=\"completed\"}",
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
            ensure!(sum >= at_least, "{name} is {sum}");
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
    let documented = fs::read_to_string(checkout().join("docs/reference/metrics.md"))?;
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

/// The series that Prometheus returns for a query.
async fn query(prometheus: SocketAddr, query: &str) -> Result<Vec<Value>> {
    let mut promtool = Command::new("promtool");
    promtool.args(["query", "instant", "--format=json", &format!("http://{prometheus}"), query]);
    Ok(serde_json::from_str(&programs::run(&mut promtool).await?)?)
}

/// Starts Prometheus with the manual's configuration and alerts.
fn start_prometheus(nodes: &Nodes, address: SocketAddr) -> Result<Running> {
    let manual = checkout().join("docs/operate");
    let page = fs::read_to_string(manual.join("monitoring.md"))?;
    let block = page.split("```").find_map(|block| block.strip_prefix("yaml"));
    let config = block.context("a configuration")?;
    let config = config.replace("hub1.example.com:9600", &nodes.http(0).to_string());
    let quickly = "global: { scrape_interval: 1s, evaluation_interval: 1s }";
    fs::write(nodes.folder().join("prometheus.yml"), format!("{quickly}{config}"))?;
    fs::copy(manual.join("alerts.yml"), nodes.folder().join("alerts.yml"))?;
    let mut prometheus = Command::new("prometheus");
    prometheus.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);
    prometheus.args(["--log.level=warn", &format!("--web.listen-address={address}")]);
    Running::start(prometheus.current_dir(nodes.folder()))
}

#[needs("prometheus")]
#[tokio::test]
async fn prometheus_answers_each_query_of_the_dashboard() -> Result<()> {
    let (nodes, address) = (Nodes::start(1).await?, ports::free()?);
    let _prometheus = start_prometheus(&nodes, address)?;
    let key = nodes.admin(0)?.create_device("gauge-1").await?;
    let mut device = Device::connect(nodes.mqtt(0), "gauge-1", &key).await?;
    let counted = async || {
        device.send("1").await?;
        query(address, "rate(drover_mqtt_messages_total[1m]) > 0").await
    };
    until("a rate", counted, |found| found.as_ref().is_ok_and(|found| !found.is_empty())).await?;

    let dashboard = fs::read_to_string(checkout().join("deploy/grafana-dashboard.json"))?;
    let values = [("$job", "drover"), ("$instance", ".*"), ("$__rate_interval", "1m")];
    let dashboard = values.iter().fold(dashboard, |text, (name, value)| text.replace(name, value));
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let panels = dashboard["panels"].as_array().context("panels")?;
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let mut queries: Vec<_> = targets
        .map(|it| (it["expr"].as_str(), it["legendFormat"].as_str()))
        .map(|(expr, legend)| {
            (expr, legend.and_then(|it| it.strip_prefix("{{")?.strip_suffix("}}")))
        })
        .collect();
    assert!(queries.len() > 20, "the queries were not found");
    for variable in dashboard["templating"]["list"].as_array().context("variables")? {
        let call = variable["query"].as_str().and_then(|it| it.strip_prefix("label_values("));
        let arguments = call.and_then(|it| it.strip_suffix(')')?.rsplit_once(", "));
        queries.extend(arguments.map(|(expr, label)| (Some(expr), Some(label))));
    }
    for (expr, label) in queries {
        let expr = expr.context("an expression")?;
        let is_named = |series: &Value| label.is_none_or(|it| series["metric"][it].is_string());
        let has_data = |found: &Result<Vec<Value>>| found.iter().flatten().any(is_named);
        until(expr, async || query(address, expr).await, has_data).await?;
    }
    Ok(())
}

#[needs("promtool")]
#[tokio::test]
async fn the_values_in_the_texts_of_alerts_are_true() -> Result<()> {
    let cases = checkout().join("tests/data/alerts.test.yml");
    programs::run(Command::new("promtool").args(["test", "rules"]).arg(cases)).await.map(drop)
}
