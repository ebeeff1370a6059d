//! Measures the size of sealed messages and queries over them on one node, beside DuckDB and PostgreSQL.

pub(super) mod device_time;
mod history;
mod others;
pub(super) mod recent;
pub(super) mod small;
mod store;
mod traffic;

use std::ops::RangeBounds;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_core::readings::rollup::HOUR_MS;
use drover_proto::admin::QuerySqlRequest;
use tokio::time::Instant;

use self::history::History;
use self::traffic::Traffic;
use super::figures::{System, median};
use super::{Row, Sitting};
use crate::aged::{READING, chart};
use crate::fleet::Fleet;
use crate::load::{Kind, Payload, open};
use crate::nodes::backend::Backend;

pub(super) const BUCKETS: &str = "all readings of one device by hour, p50 ms";
pub(super) const MEANS: &str = "mean of a reading by device, ms";
pub(super) const QUIET: &str = "p99 ms at 1,000 a second, without SQL";
pub(super) const SCANNED: &str = "p99 ms at 1,000 a second, while SQL scans everything";
pub(super) const SQL_BUCKETS: &str = "all readings of one device by hour in SQL, p50 ms";
pub(super) const SCOPED_MEANS: &str = "mean by device in a scope, ms";
pub(super) const SELECTED_MEANS: &str = "mean by device of the same devices with WHERE, ms";
const BYTES: &str = "bytes of a message, with its index";
pub(super) const BODIES: &str = "scan of all bodies, ms";
const MESSAGES: &str = "messages stored";
/// The size of the messages, and that of their rollups.
pub(super) const FLEET_SIZES: [&str; 2] =
    ["bytes per sealed message: with a timestamp", "bytes of rollups per message: once a minute"];
pub(super) const SMALL_HUB_SIZES: [&str; 2] = [
    "bytes per sealed message: nine devices, every ten minutes",
    "bytes of rollups per message: every ten minutes",
];
pub(super) const FEW_PER_SHARD: &str = "bytes per sealed message: 340 devices";
const WITHOUT_TIME: &str = "bytes per sealed message: four readings";
const WITH_ID: &str = "bytes per sealed message: with a timestamp and a message id";
const SCAN: &str = "SELECT max(length(body)) FROM messages";

/// Devices that send ten million messages in a week.
const DEVICES: usize = 1_000;
const QUESTIONS: usize = 100;
const RATE: u32 = 1_000;
/// How often each repeat asks for the means.
const MEANS_ASKED: usize = 3;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Storage) {
        let result = sizes(sitting).await;
        sitting.note("storage", result);
    }
    for (row, devices) in [(Row::Analysis, DEVICES), (Row::History, 10 * DEVICES)] {
        if sitting.options.wants(row) {
            let result = measure(sitting, row, sitting.options.scaled(devices)).await;
            sitting.note(&format!("the history of {devices} devices"), result);
        }
    }
    Box::pin(recent::all(sitting)).await;
}

/// The fleets fill one segment in each shard, of about the least size that is sealed before its day is over. The segments of the
/// small hub are as in a hub that has run for four weeks.
async fn sizes(sitting: &mut Sitting) -> anyhow::Result<()> {
    let fleet = Traffic::until_midnight(sitting.options.scaled(DEVICES), 3);
    let small = Traffic { every_ms: 600_000, ..Traffic::until_midnight(9, 28 * 24) };
    let all = [
        (Traffic::until_midnight(sitting.options.scaled(340), 6), &[FEW_PER_SHARD][..]),
        (fleet, &FLEET_SIZES),
        (small, &SMALL_HUB_SIZES),
        (Traffic { payload: Payload::Readings, ..fleet }, &[WITHOUT_TIME]),
        (Traffic { payload: Payload::WithTimeAndId, ..fleet }, &[WITH_ID]),
    ];
    for (traffic, metrics) in all {
        let folder = tempfile::tempdir()?;
        let sizes = store::fill(folder.path(), traffic).await?;
        for (metric, bytes) in metrics.iter().zip([sizes.messages, sizes.rollups]) {
            let each = bytes as f64 / traffic.messages() as f64;
            sitting.add(Row::Storage, System::Drover1, metric, vec![each]);
        }
    }
    Ok(())
}

async fn measure(sitting: &mut Sitting, row: Row, devices: usize) -> anyhow::Result<()> {
    let hours = sitting.options.hours.into();
    let traffic = Traffic { payload: Payload::default(), ..Traffic::sealed(devices, hours) };
    let mut history = History::start(traffic).await?;
    let backend = history.backend.clone();
    let drover = System::Drover1;
    sitting.add(row, drover, MESSAGES, vec![traffic.messages() as f64]);
    sitting.add(row, drover, BUCKETS, p50(&buckets(&history).await?));
    sitting.add(row, drover, SQL_BUCKETS, p50(&sql_buckets(&history).await?));
    let statement =
        format!("SELECT device, avg(value) FROM readings WHERE name = '{READING}' GROUP BY device");
    // A scan of all bodies is slow, so it runs once.
    let often = MEANS_ASKED * sitting.options.repeats();
    for (metric, statement, rows, times) in
        [(MEANS, &*statement, devices, often), (BODIES, SCAN, 1, 1)]
    {
        if metric == BODIES && row == Row::History {
            continue;
        }
        let mut took = Vec::new();
        for _ in 0..=times {
            took.push(ask(&backend, statement, rows..=rows).await?.as_secs_f64());
        }
        // The first query warms the caches, as it does for the other engines.
        sitting.add(row, drover, metric, milliseconds(&took[1..]));
    }
    if row == Row::Analysis {
        scoped(sitting, &history).await?;
        if sitting.options.alone {
            latency(sitting, &history.fleet, devices, &backend).await?;
            return history.nodes.check_alive();
        }
        let archive = tempfile::tempdir()?;
        history.export(archive.path()).await?;
        latency(sitting, &history.fleet, devices, &backend).await?;
        let others = others::measure(sitting, traffic.csv()?.path(), Some(archive.path())).await?;
        let mut add = |system, metric, values| sitting.add(row, system, metric, values);
        add(System::DuckDb, MEANS, milliseconds(&others.duckdb_means));
        add(System::Postgres, MEANS, milliseconds(&others.postgres_means));
        add(System::Postgres, SQL_BUCKETS, p50(&others.postgres_weeks));
        add(System::Postgres, BYTES, vec![others.postgres_bytes / traffic.messages() as f64]);
    }
    history.nodes.check_alive()
}

/// Nearly half of the fleet, once as a scope and once as a condition. The two take turns.
async fn scoped(sitting: &mut Sitting, history: &History) -> anyhow::Result<()> {
    let (admin, bound) = (history.nodes.admin(), history.fleet.id(5));
    // The keys are 24 zero bytes.
    let policy = serde_json::json!({
        "permissions": ["service-read"],
        "scope": format!("deviceId < '{bound}'"),
        "primaryKey": "A".repeat(32),
        "secondaryKey": "A".repeat(32),
    });
    admin.define("policy", "customer", &policy.to_string()).await?;
    let customer = admin.with_policy("customer").await?.backends().remove(0);
    let rows = (0..history.traffic.devices).filter(|it| history.fleet.id(*it) < bound).count();
    let means = |condition: &str| {
        format!(
            "SELECT device, avg(value) FROM readings WHERE name = '{READING}' {condition} GROUP BY device"
        )
    };
    let (plain, selected) = (means(""), means(&format!("AND device < '{bound}'")));
    let mut took = [Vec::new(), Vec::new()];
    for _ in 0..=MEANS_ASKED * sitting.options.repeats() {
        took[0].push(ask(&customer, &plain, rows..=rows).await?.as_secs_f64());
        took[1].push(ask(&history.backend, &selected, rows..=rows).await?.as_secs_f64());
    }
    for (metric, took) in [SCOPED_MEANS, SELECTED_MEANS].into_iter().zip(took) {
        // The first query starts the engine.
        sitting.add(Row::Analysis, System::Drover1, metric, milliseconds(&took[1..]));
    }
    Ok(())
}

fn milliseconds(seconds: &[f64]) -> Vec<f64> {
    seconds.iter().map(|seconds| seconds * 1e3).collect()
}

fn p50(seconds: &[f64]) -> Vec<f64> {
    milliseconds(median(seconds).as_slice())
}

/// Devices from all over the fleet, so that a question does not find the pages of the one before.
fn asked(history: &History) -> impl Iterator<Item = String> {
    (0..QUESTIONS).map(|number| history.fleet.id(number * 7_919 % history.traffic.devices))
}

/// The seconds for charts of single devices.
async fn buckets(history: &History) -> anyhow::Result<Vec<f64>> {
    let (times, count) = (history.traffic.times(), history.traffic.rounds());
    let mut took = Vec::new();
    for device in asked(history) {
        took.push(chart(&history.backend, device, &times, HOUR_MS, count).await?.as_secs_f64());
    }
    Ok(took)
}

async fn sql_buckets(history: &History) -> anyhow::Result<Vec<f64>> {
    let mut took = Vec::new();
    for device in asked(history) {
        let statement = format!(
            "SELECT date_bin('1 hour', time), count(value), avg(value), min(value), max(value) FROM readings \
             WHERE device = '{device}' AND name = '{READING}' AND time > now() - interval '8 days' GROUP BY 1 ORDER BY 1"
        );
        took.push(
            ask(&history.backend, &statement, history.traffic.hours as usize..)
                .await?
                .as_secs_f64(),
        );
    }
    Ok(took)
}

async fn ask(
    backend: &Backend,
    statement: &str,
    expected: impl RangeBounds<usize>,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let rows = rows_of(backend, statement).await?.len();
    ensure!(expected.contains(&rows), "{statement}: {rows} rows");
    Ok(began.elapsed())
}

/// Each row is a JSON array.
async fn rows_of(backend: &Backend, statement: &str) -> anyhow::Result<Vec<String>> {
    let request = QuerySqlRequest { statement: statement.to_owned(), ..QuerySqlRequest::default() };
    let mut answer = backend.sql.clone().query_sql(request).await?.into_inner();
    let mut rows = Vec::new();
    while let Some(part) = answer.message().await? {
        rows.extend(part.rows);
    }
    Ok(rows)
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
                    let scanned = ask(backend, SCAN, 1..=1).await;
                    scanned.context("a scan during the load")?;
                }
            }
            std::future::pending::<anyhow::Result<()>>().await
        };
        let plan = open::Plan::new(Kind::Telemetry, devices, RATE, duration);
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
