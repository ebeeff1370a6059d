//! Measures SQL over the whole fleet's newest readings, beside PostgreSQL: after an import, and while devices send.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_core::ids::LogTime;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use super::history::History;
use super::traffic::{MINUTE_MS, Traffic};
use super::{READING, rows_of};
use crate::bench::figures::System;
use crate::bench::sealing::{SEALED_MESSAGES, counter};
use crate::bench::{Row, Sitting, hub};
use crate::load::payload::{now, rfc_3339};
use crate::load::{Kind, idle, open};
use crate::nodes::NodeSetup;
use crate::nodes::backend::Backend;
use crate::peers::{Peer, postgres, until_ok};

pub(in crate::bench) const IMPORTED: &str = "the last day, a minute after the import, ms";
pub(in crate::bench) const SEALED: &str = "the last day, sealed, ms";
pub(in crate::bench) const LIVE: &str = "the last hour, while devices send, ms";

const TABLE: &str = "CREATE TABLE readings (device text, time timestamptz, temperature float8, \
    humidity float8, pressure float8, battery float8)";
const COLUMNS: [&str; 5] = ["time", "temperature", "humidity", "pressure", "battery"];
/// The queries of each figure.
const ASKED: u32 = 10;
/// A live sample of this age has been stored.
const STORED_MS: u64 = 5_000;
/// A node that seals nothing for this long has nothing left to seal.
const IDLE: Duration = Duration::from_secs(25);

/// The count and the mean of each device in a period.
struct Answer {
    times: Range<LogTime>,
    rows: Vec<(String, f64, f64)>,
    ms: f64,
}

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Recent) {
        let result = imported(sitting).await;
        sitting.note("SQL after an import", result);
        let result = live(sitting).await;
        sitting.note("SQL over live data", result);
    }
}

/// Two weeks of 1,000 devices, with four readings every ten minutes: 8 million readings.
async fn imported(sitting: &mut Sitting) -> anyhow::Result<()> {
    let traffic = Traffic::until_now(sitting.options.scaled(1_000), 14 * 24);
    let traffic = Traffic { every_ms: 10 * MINUTE_MS, ..traffic };
    let (csv, day) = (traffic.csv()?, traffic.end.minus_ms(DAY_MS)..traffic.end);
    let (nodes, fleet) = hub::start(1, traffic.shards).await?;
    nodes.admin().create_devices(&fleet, 0..traffic.devices).await?;
    let (operator, backend) = (nodes.operator(0)?, nodes.admin().backends().remove(0));
    operator.run(&["import", "readings"], csv.path(), &[]).await?.map_err(anyhow::Error::msg)?;
    sleep(Duration::from_mins(1)).await;
    let (mut early, mut sealed) = (Vec::new(), Vec::new());
    for _ in 0..ASKED {
        early.push(ours(&backend, day.clone()).await?);
    }
    until_ok("the import is sealed", Duration::from_mins(10), async || {
        let before = counter(&nodes, 0, SEALED_MESSAGES).await?;
        sleep(IDLE).await;
        let after = counter(&nodes, 0, SEALED_MESSAGES).await?;
        ensure!(before > 0.0 && after <= before, "{after} items are");
        Ok(())
    })
    .await?;
    for _ in 0..ASKED {
        sealed.push(ours(&backend, day.clone()).await?);
    }
    drop(nodes);
    let database = load(csv.path()).await?;
    compare(sitting, &database, IMPORTED, early).await?;
    compare(sitting, &database, SEALED, sealed).await
}

/// 10,000 devices send once a minute. The queries are spread over the time from one sealing to the next.
async fn live(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (devices, duration) = (sitting.options.scaled(10_000), sitting.options.long_duration());
    let history = History::start_at(NodeSetup::default(), Traffic::until_now(devices, 2)).await?;
    let plan = open::Plan::new(Kind::Telemetry, devices, devices.div_ceil(60) as u32, duration);
    let plan = open::Plan { payload: history.traffic.payload, ..plan };
    let (links, _) = idle::connect(&history.fleet, 0..devices).await?;
    let asking = async {
        let (mut answers, mut ticks) = (Vec::new(), tokio::time::interval(duration / ASKED));
        for _ in 0..ASKED {
            ticks.tick().await;
            let end = now().minus_ms(STORED_MS);
            answers.push(ours(&history.backend, end.minus_ms(HOUR_MS)..end).await?);
        }
        anyhow::Ok(answers)
    };
    let (report, answers) = tokio::try_join!(open::run_on(links, &history.fleet, &plan), asking)?;
    ensure!(report.unanswered == 0 && report.failed_connections == 0, "{report}");
    let csv = bodies(&history.backend).await?;
    drop(history);
    compare(sitting, &load(csv.path()).await?, LIVE, answers).await
}

/// A CSV file of all messages. This process parses their bodies, so the file does not depend on the table `readings`.
async fn bodies(backend: &Backend) -> anyhow::Result<NamedTempFile> {
    let mut out = BufWriter::new(NamedTempFile::new()?);
    writeln!(out, "device,{}", COLUMNS.join(","))?;
    let mut lines = Vec::new();
    for row in rows_of(backend, "SELECT device, body FROM messages").await? {
        let (device, body): (String, String) = serde_json::from_str(&row)?;
        let body: Value = serde_json::from_str(&body)?;
        lines.push((COLUMNS.map(|column| body[column].to_string()).join(","), device));
    }
    // By time, as PostgreSQL would have received them.
    lines.sort();
    for (fields, device) in lines {
        writeln!(out, "{device},{fields}")?;
    }
    Ok(out.into_inner()?)
}

fn statement(value: &str, condition: &str, times: &Range<LogTime>) -> String {
    let [from, until] = [times.start, times.end].map(rfc_3339);
    format!(
        "SELECT device, count({value})::float8, avg({value}) FROM readings \
         WHERE {condition} time >= '{from}' AND time < '{until}' GROUP BY device"
    )
}

async fn ours(backend: &Backend, times: Range<LogTime>) -> anyhow::Result<Answer> {
    let (condition, began) = (format!("name = '{READING}' AND"), Instant::now());
    let texts = rows_of(backend, &statement("value", &condition, &times)).await?;
    let ms = began.elapsed().as_secs_f64() * 1e3;
    let rows = texts.iter().map(|row| serde_json::from_str(row)).collect::<Result<_, _>>()?;
    Ok(Answer { times, rows, ms })
}

async fn theirs(database: &Peer, times: Range<LogTime>) -> anyhow::Result<Answer> {
    // The first query warms the connection.
    let query = statement(READING, "", &times);
    let commands = [r"\o /dev/null", query.as_str(), r"\o", r"\timing on", query.as_str()];
    let output = psql(database, &commands, Stdio::null()).await?;
    let (lines, time) = output.split_once("Time: ").context("psql has printed no time")?;
    let mut rows = Vec::new();
    for line in lines.lines() {
        let (device, numbers) = line.split_once('|').context("a row has no count")?;
        let (count, mean) = numbers.split_once('|').context("a row has no mean")?;
        rows.push((device.to_owned(), count.parse::<f64>()?, mean.parse::<f64>()?));
    }
    Ok(Answer { times, rows, ms: time.split(' ').next().unwrap_or_default().parse()? })
}

/// Asks PostgreSQL the same questions. Adds the times of both, if the answers agree.
async fn compare(
    sitting: &mut Sitting,
    database: &Peer,
    metric: &'static str,
    answers: Vec<Answer>,
) -> anyhow::Result<()> {
    let (mut our_ms, mut their_ms) = (Vec::new(), Vec::new());
    for mut found in answers {
        let mut expected = theirs(database, found.times.clone()).await?;
        for rows in [&mut found.rows, &mut expected.rows] {
            rows.sort_by(|one, other| one.0.cmp(&other.0));
        }
        let count = found.rows.len();
        ensure!(count > 0 && count == expected.rows.len(), "{metric}: {count} devices");
        for (one, other) in found.rows.iter().zip(&expected.rows) {
            // The order of a sum changes its last digits.
            let difference = (one.1 - other.1).abs() + (one.2 - other.2).abs();
            ensure!(one.0 == other.0 && difference < 1e-9, "{metric}: {one:?}, not {other:?}");
        }
        our_ms.push(found.ms);
        their_ms.push(expected.ms);
    }
    sitting.add(Row::Recent, System::Drover1, metric, our_ms);
    sitting.add(Row::Recent, System::Postgres, metric, their_ms);
    Ok(())
}

async fn load(csv: &Path) -> anyhow::Result<Peer> {
    let database = postgres::start().await?;
    let commands = [
        TABLE,
        "COPY readings FROM STDIN (FORMAT csv, HEADER)",
        "CREATE INDEX ON readings (time)",
        "CREATE INDEX ON readings (device, time)",
        "VACUUM ANALYZE readings",
    ];
    psql(&database, &commands, File::open(csv)?.into()).await?;
    Ok(database)
}

async fn psql(database: &Peer, commands: &[&str], input: Stdio) -> anyhow::Result<String> {
    let output = postgres::program("psql")?
        .args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"])
        .args(commands.iter().map(|command| format!("--command={command}")))
        .arg(format!("postgresql://postgres@{}", database.addresses[0]))
        .env("LC_ALL", "C")
        .stdin(input)
        .output()
        .await?;
    ensure!(output.status.success(), "psql: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
