//! Tests that the rollups of small messages take neither the memory nor the disk of a node.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use drover_chaos::http::metric;
use drover_proto::admin::history_client::HistoryClient;
use drover_proto::admin::{DeviceSamples, ImportReadingsRequest, Sample};
use drover_tests::clients::broker;
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{PATIENCE, needs, until_within};

use crate::health::{ALARMS, until_alarm};

/// The names of all their readings take 230 MB.
const CHILDREN: u32 = 40;
const DAYS: u32 = 88;
const NAMES: u32 = 256;
const GROWN_MIB_MAX: u64 = 300;
const SETTINGS: [(&str, &str); 4] = [
    ALARMS,
    ("limits.device_bytes_per_second", "0"),
    ("retention.bytes", "16MiB"),
    ("retention.rollups_percent", "2"),
];
const ROLLUP_BYTES_MAX: u64 = (16 << 20) / 50;

async fn number(nodes: &Nodes, statement: &str) -> Result<u32> {
    let answer = nodes.drover(0, &["sql", statement, "--csv"]).await?;
    Ok(answer.lines().nth(1).context("there is no row")?.parse()?)
}

/// The elements of an array with 200 readings.
fn two_hundred() -> String {
    format!("[{0}],[{0}]", ["1"; 100].join(","))
}

fn rollup_bytes(path: &Path) -> u64 {
    if path.extension().is_some_and(|extension| extension == "rollups") {
        return fs::metadata(path).map_or(0, |file| file.len());
    }
    fs::read_dir(path).into_iter().flatten().flatten().map(|it| rollup_bytes(&it.path())).sum()
}

#[needs("cores", "minutes")]
#[tokio::test]
async fn many_children_days_and_long_names_are_sealed_within_the_limits_of_memory_and_disk()
-> Result<()> {
    let mut nodes = Nodes::start_with(1, &SETTINGS).await?;
    broker::create_device(&nodes, "hall", "thingsboard").await?;
    let now_s = number(&nodes, "SELECT extract(epoch FROM now())::bigint").await?;
    let idle_mib = nodes.peak_mib(0)?;

    let (key, array) = ("k".repeat(250), ["1"; NAMES as usize / 2].join(","));
    let sample = |day: u32| {
        format!(
            r#"{{"ts":{}000,"values":{{"{key}":[[{array}],[{array}]]}}}}"#,
            now_s - day * 86_400
        )
    };
    let samples = (1..=DAYS).map(sample).collect::<Vec<_>>().join(",");
    let mut gateway = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = broker::basic_header("hall");
    for child in 0..CHILDREN {
        let body = format!(r#"{{"c{child}":[{samples}]}}"#);
        let answer =
            gateway.ask("POST /ingest/v1/gateway/telemetry", &[&login], body.as_bytes()).await?;
        assert_eq!(answer.outcome(), (204, ""));
    }
    let last = f64::from(number(&nodes, "SELECT max(stream_offset) FROM messages").await?);

    nodes.kill(0)?;
    nodes.set(0, "storage.seal_after", "1ms");
    nodes.set(0, "storage.segment_span", "15s");
    nodes.restart(0)?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until_within(PATIENCE * 8, "the messages are in segments", sealed, |sealed| {
        *sealed > Some(last)
    })
    .await;
    let stored = async || rollup_bytes(&nodes.data(0));
    until_within(PATIENCE * 3, "the rollups fit", stored, |bytes| {
        (1..=ROLLUP_BYTES_MAX).contains(bytes)
    })
    .await;
    until_alarm(&nodes, "rollups-full:hub", true).await;
    let status = nodes.drover(0, &["cluster", "status"]).await?;
    assert!(status.contains("; rollups: ") && !status.contains("; rollups: 0 "), "{status}");

    // The newest days come from rollups, and the others from messages.
    let readings = "SELECT sum(count)::bigint FROM readings_hourly WHERE device = 'hall~c7'";
    assert_eq!(number(&nodes, readings).await?, DAYS * NAMES);
    let grown_mib = nodes.peak_mib(0)?.saturating_sub(idle_mib);
    assert!(grown_mib < GROWN_MIB_MAX, "the node has grown by {grown_mib} MiB");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn the_hours_of_a_device_with_too_many_names_are_right() -> Result<()> {
    let nodes = Nodes::start_with(1, &SETTINGS).await?;
    broker::create_device(&nodes, "plc", "generic").await?;
    let now_s = number(&nodes, "SELECT extract(epoch FROM now())::bigint").await?;
    let mut device = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = broker::basic_header("plc");
    // A page has three messages, so the second one begins with other names than the day.
    let (array, padding) = (two_hundred(), "x".repeat(200_000));
    for (ms, key) in ["a", "b"].repeat(3).into_iter().enumerate() {
        let body = format!(r#"{{"ts":{now_s}{ms:03},"{key}":[{array}],"z":"{padding}"}}"#);
        let answer = device.ask("POST /ingest/plc", &[&login], body.as_bytes()).await?;
        assert_eq!(answer.outcome(), (204, ""));
    }
    let named =
        "SELECT sum(count)::bigint FROM readings_hourly WHERE name IN ('a[0][0]', 'b[1][99]')";
    assert_eq!(number(&nodes, named).await?, 6);
    let all = "SELECT count(*) FROM readings_hourly";
    assert_eq!(number(&nodes, &format!("{all} WHERE NOT complete")).await?, 0);
    assert_eq!(number(&nodes, &format!("{all} WHERE complete")).await?, 400);
    assert_eq!(number(&nodes, &format!("{all} WHERE count <> 3")).await?, 0);
    assert_eq!(number(&nodes, &format!("{all} WHERE name = 'never'")).await?, 0);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn imports_with_too_many_names_on_many_days_are_counted_exactly() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    broker::create_device(&nodes, "plc", "generic").await?;
    let now_s = number(&nodes, "SELECT extract(epoch FROM now())::bigint").await?;
    let (today, array) = (u64::from(now_s) / 86_400, two_hundred());
    let mut history = HistoryClient::new(nodes.admin(0)?.service.clone());
    // Each import is a step of the read, and the second one begins each day with other names.
    for keys in [vec![(0_u64, "a")], vec![(1, "b"), (2, "a")]] {
        let mut samples = Vec::new();
        for day in today - 120..today {
            samples.extend(keys.iter().map(|&(ms, key)| Sample {
                time_ms: day * 86_400_000 + ms,
                values: format!(r#"{{"{key}":[{array}]}}"#),
            }));
        }
        let device =
            DeviceSamples { device_id: "plc".to_owned(), module_id: String::new(), samples };
        history.import_readings(ImportReadingsRequest { devices: vec![device] }).await?;
    }
    let named =
        "SELECT sum(count)::bigint FROM readings_hourly WHERE name IN ('a[1][99]', 'b[1][99]')";
    assert_eq!(number(&nodes, named).await?, 120 * 3);
    Ok(())
}
