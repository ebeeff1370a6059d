//! Measures questions about a week of readings on one node, beside `DuckDB` and PostgreSQL over the same messages.

mod week;

use std::ops::RangeBounds;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::{GetNewestReadingsRequest, QuerySqlRequest, SummarizeReadingsRequest};
use prost_types::Timestamp;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::Instant;

use self::week::{HOUR_S, PARTS, WEEK_S, Week};
use super::figures::{System, median};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::{Kind, open};
use crate::nodes::backend::Backend;
use crate::peers::postgres;

pub(super) const BUCKETS: &str = "a week of one device by hour, p50 ms";
pub(super) const MEANS: &str = "mean of a reading by device, ms";
pub(super) const QUIET: &str = "p99 ms at 1,000 a second, without SQL";
pub(super) const SCANNED: &str = "p99 ms at 1,000 a second, while SQL scans everything";
const SQL_BUCKETS: &str = "a week of one device by hour in SQL, p50 ms";
const BYTES: &str = "bytes of a message, with its index";

/// Devices that send ten million messages in a week.
const DEVICES: usize = 1_000;
const READING: &str = "temperature";
const QUESTIONS: usize = 100;
const RATE: u32 = 1_000;
/// How often each repeat asks for the means.
const MEANS_ASKED: usize = 3;

pub(super) async fn all(sitting: &mut Sitting) {
    for (row, devices) in [(Row::Analysis, DEVICES), (Row::History, 10 * DEVICES)] {
        if sitting.options.wants(row) {
            let result = measure(sitting, row, sitting.options.scaled(devices)).await;
            sitting.note(&format!("a week of {devices} devices"), result);
        }
    }
}

async fn measure(sitting: &mut Sitting, row: Row, devices: usize) -> anyhow::Result<()> {
    let mut week = Week::send(devices).await?;
    let backend = week.nodes.admin().backends().remove(0);
    let drover = System::Drover1;
    sitting.add(row, drover, BYTES, vec![week.sealed_bytes / week.messages() as f64]);
    sitting.add(row, drover, BUCKETS, p50(&buckets(&backend, &week).await?));
    sitting.add(row, drover, SQL_BUCKETS, p50(&sql_buckets(&backend, &week).await?));
    let statement =
        format!("SELECT device, avg(value) FROM readings WHERE name = '{READING}' GROUP BY device");
    let mut took = Vec::new();
    for _ in 0..=MEANS_ASKED * sitting.options.repeats() {
        took.push(ask(&backend, &statement, devices..=devices).await?.as_secs_f64());
    }
    // The first question finds cold caches, as those of the others do.
    sitting.add(row, drover, MEANS, milliseconds(&took[1..]));
    if row == Row::Analysis {
        let archive = tempfile::tempdir()?;
        week.export(&backend, archive.path()).await?;
        latency(sitting, &week.fleet, devices, &backend).await?;
        others(sitting, archive.path(), week.messages()).await?;
    }
    week.nodes.check_alive()
}

fn milliseconds(seconds: &[f64]) -> Vec<f64> {
    seconds.iter().map(|seconds| seconds * 1e3).collect()
}

fn p50(seconds: &[f64]) -> Vec<f64> {
    milliseconds(median(seconds).as_slice())
}

/// Devices from all over the fleet, so that a question does not find the pages of the one before.
fn asked(week: &Week) -> impl Iterator<Item = String> {
    (0..QUESTIONS).map(|number| week.fleet.id(number * 7_919 % week.devices))
}

/// The seconds for charts of single devices.
async fn buckets(backend: &Backend, week: &Week) -> anyhow::Result<Vec<f64>> {
    let newest = GetNewestReadingsRequest { device_id: week.fleet.id(0), ..Default::default() };
    let newest = backend.readings.clone().get_newest_readings(newest).await?.into_inner();
    let newest = newest.readings.iter().filter_map(|reading| reading.time);
    let end = newest.map(|time| time.seconds + HOUR_S).max().context("there are no readings")?;
    let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
    let mut took = Vec::new();
    for device_id in asked(week) {
        let request = SummarizeReadingsRequest {
            device_id,
            name: READING.to_owned(),
            from: at(end - WEEK_S),
            until: at(end),
            every: Some(prost_types::Duration { seconds: HOUR_S, nanos: 0 }),
            ..Default::default()
        };
        let began = Instant::now();
        let answer = backend.readings.clone().summarize_readings(request).await?.into_inner();
        took.push(began.elapsed().as_secs_f64());
        let count: u64 = answer.buckets.iter().map(|bucket| bucket.count).sum();
        ensure!(count as usize == week.messages() / week.devices, "a week has {count} readings");
    }
    Ok(took)
}

async fn sql_buckets(backend: &Backend, week: &Week) -> anyhow::Result<Vec<f64>> {
    let mut took = Vec::new();
    for device in asked(week) {
        let statement = format!(
            "SELECT date_bin('1 hour', time), count(value), avg(value), min(value), max(value) FROM readings \
             WHERE device = '{device}' AND name = '{READING}' AND time > now() - interval '8 days' GROUP BY 1 ORDER BY 1"
        );
        took.push(ask(backend, &statement, PARTS..).await?.as_secs_f64());
    }
    Ok(took)
}

async fn ask(
    backend: &Backend,
    statement: &str,
    expected: impl RangeBounds<usize>,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let request = QuerySqlRequest { statement: statement.to_owned() };
    let mut answer = backend.sql.clone().query_sql(request).await?.into_inner();
    let mut rows = 0;
    while let Some(part) = answer.message().await? {
        rows += part.rows.len();
    }
    ensure!(expected.contains(&rows), "{statement}: {rows} rows");
    Ok(began.elapsed())
}

/// What `other_engines.py` prints.
#[derive(Deserialize)]
struct Others {
    duckdb_means: Vec<f64>,
    postgres_means: Vec<f64>,
    postgres_weeks: Vec<f64>,
    postgres_bytes: f64,
}

/// The same questions, asked from the Python environment of the tests.
async fn others(sitting: &mut Sitting, archive: &Path, messages: usize) -> anyhow::Result<()> {
    let postgres = postgres::start().await?;
    let mut script = Command::new(".env/bin/python");
    script.arg("tests/clients/other_engines.py").arg(archive);
    script.args([
        postgres.addresses[0].port().to_string(),
        (MEANS_ASKED * sitting.options.repeats()).to_string(),
    ]);
    let output =
        script.output().await.context("DuckDB is missing: run make bench in the checkout")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let others: Others = serde_json::from_slice(&output.stdout)?;
    let mut add = |system, metric, values| sitting.add(Row::Analysis, system, metric, values);
    add(System::DuckDb, MEANS, milliseconds(&others.duckdb_means));
    add(System::Postgres, MEANS, milliseconds(&others.postgres_means));
    add(System::Postgres, SQL_BUCKETS, p50(&others.postgres_weeks));
    add(System::Postgres, BYTES, vec![others.postgres_bytes / messages as f64]);
    Ok(())
}

/// Acknowledgements while SQL reads everything again and again, and without it.
async fn latency(
    sitting: &mut Sitting,
    fleet: &Fleet,
    devices: usize,
    backend: &Backend,
) -> anyhow::Result<()> {
    let duration = sitting.options.duration();
    let mut p99s = [Vec::new(), Vec::new()];
    for is_scanned in [false, true].repeat(sitting.options.repeats()) {
        let scanning = async {
            if is_scanned {
                loop {
                    let scanned =
                        ask(backend, "SELECT max(length(body)) FROM messages", 1..=1).await;
                    scanned.context("a scan during the load")?;
                }
            }
            std::future::pending::<anyhow::Result<()>>().await
        };
        let plan = open::Plan::new(Kind::Readings, devices, RATE, duration);
        let report = tokio::select! {
            report = open::run(fleet, &plan) => report?,
            failed = scanning => return failed,
        };
        p99s[usize::from(is_scanned)].push(report.p99_ms);
    }
    for (metric, p99s) in [QUIET, SCANNED].into_iter().zip(p99s) {
        sitting.add(Row::Analysis, System::Drover1, metric, p99s);
    }
    Ok(())
}
