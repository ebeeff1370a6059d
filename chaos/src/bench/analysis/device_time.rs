//! Measures long and late history on one node: a week in SQL, the chart of a year, devices that deliver late, and imports.

use std::ops::Range;

use drover_cluster::storage::segments::plan::Sealing;
use drover_core::ids::LogTime;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use tokio::time::Instant;

use super::history::History;
use super::traffic::{MINUTE_MS, Traffic, floor, id};
use super::{
    BUCKETS, QUESTIONS, READING, SQL_BUCKETS, ask, asked, buckets, chart, others, p50, sql_buckets,
};
use crate::bench::figures::{System, median};
use crate::bench::{Row, Sitting, hub};
use crate::load::payload::rfc_3339;

/// Each chart with its days and the length of a bucket.
pub(in crate::bench) const CHARTS: [(&str, u64, u64); 2] =
    [("a year by day, p50 ms", 365, DAY_MS), ("a week by hour, p50 ms", 7, HOUR_MS)];
pub(in crate::bench) const LATE: [&str; 5] = [
    "SQL: an hour of all devices, to none late",
    "SQL: a day of all devices, to none late",
    "SQL: a day of a punctual device, to none late",
    "SQL: a day of a late device, to none late",
    "chart of a late device's day by five minutes, to none late",
];
pub(in crate::bench) const IMPORTED: &str = "rows a second";

const SQL_ROLLUPS: &str = "one device by hour from readings_hourly, p50 ms";
const DEVICES: usize = 100;
/// How often each repeat asks each question of [`LATE`].
const LATE_ASKED: usize = 10;

pub(in crate::bench) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Week) {
        let result = week(sitting).await;
        sitting.note("a week in SQL", result);
    }
    if sitting.options.wants(Row::Year) {
        let result = year(sitting).await;
        sitting.note("the chart of a year", result);
    }
    if sitting.options.wants(Row::Late) {
        let result = Box::pin(late(sitting)).await;
        sitting.note("late devices", result);
    }
    if sitting.options.wants(Row::Import) {
        let result = import(sitting).await;
        sitting.note("import", result);
    }
}

async fn week(sitting: &mut Sitting) -> anyhow::Result<()> {
    let traffic = Traffic::until_now(sitting.options.scaled(DEVICES), sitting.options.hours.into());
    let mut history = History::start(traffic).await?;
    sitting.add(Row::Week, System::Drover1, BUCKETS, p50(&buckets(&history).await?));
    sitting.add(Row::Week, System::Drover1, SQL_BUCKETS, p50(&sql_buckets(&history).await?));
    let mut took = Vec::new();
    for device in asked(&history) {
        let statement = format!(
            "SELECT time, count, sum / count, min, max FROM readings_hourly \
             WHERE device = '{device}' AND name = '{READING}' AND time > now() - interval '8 days' ORDER BY 1"
        );
        took.push(ask(&history.backend, &statement, traffic.hours as usize..).await?.as_secs_f64());
    }
    sitting.add(Row::Week, System::Drover1, SQL_ROLLUPS, p50(&took));
    let others = others::measure(sitting, traffic.csv()?.path(), None).await?;
    sitting.add(Row::Week, System::Postgres, SQL_BUCKETS, p50(&others.postgres_weeks));
    history.nodes.check_alive()
}

async fn year(sitting: &mut Sitting) -> anyhow::Result<()> {
    // These charts read only rollups. Hourly segments would take most of the time to fill the store.
    let sealing = Sealing { span_ms: DAY_MS, ..Sealing::default() };
    let traffic = Traffic::sealed(1, 367 * 24);
    let traffic = Traffic { end: floor(traffic.end, DAY_MS), sealing, ..traffic };
    let mut history = History::start(traffic).await?;
    let mut took = [Vec::new(), Vec::new()];
    for _ in 0..QUESTIONS {
        for ((_, days, every_ms), took) in CHARTS.into_iter().zip(&mut took) {
            let times = traffic.end.minus_ms(days * DAY_MS)..traffic.end;
            let count = days * DAY_MS / MINUTE_MS;
            took.push(chart(&history.backend, id(0), &times, every_ms, count).await?.as_secs_f64());
        }
    }
    for ((metric, ..), took) in CHARTS.into_iter().zip(took) {
        sitting.add(Row::Year, System::Drover1, metric, p50(&took));
    }
    history.nodes.check_alive()
}

/// The late devices send as often as the others, so every segment has late samples. Two nodes take turns.
async fn late(sitting: &mut Sitting) -> anyhow::Result<()> {
    let late = sitting.options.scaled(DEVICES / 20);
    let punctual = Traffic::until_now(20 * late, 72);
    let mut histories =
        [History::start(Traffic { late, ..punctual }).await?, History::start(punctual).await?];
    // Both nodes have all samples of this day, and have sealed them.
    let end = floor(punctual.end, HOUR_MS).minus_ms(26 * HOUR_MS);
    let (hour, day) = (end.minus_ms(HOUR_MS)..end, end.minus_ms(DAY_MS)..end);
    let statements = [
        Some((of_fleet(&hour), punctual.devices)),
        Some((of_fleet(&day), punctual.devices)),
        Some((of_device(late, &day), 24)),
        Some((of_device(0, &day), 24)),
        None,
    ];
    for (metric, statement) in LATE.into_iter().zip(statements) {
        let mut took = [Vec::new(), Vec::new()];
        for _ in 0..LATE_ASKED * sitting.options.repeats() {
            for (History { backend, .. }, took) in histories.iter().zip(&mut took) {
                let time = match &statement {
                    Some((statement, rows)) => ask(backend, statement, *rows..=*rows).await?,
                    None => chart(backend, id(0), &day, 5 * MINUTE_MS, DAY_MS / MINUTE_MS).await?,
                };
                took.push(time.as_secs_f64());
            }
        }
        let [with, without] = took.map(|took| median(&took).unwrap_or_default());
        tracing::info!(metric, with, without, "seconds");
        sitting.add(Row::Late, System::Drover1, metric, vec![with / without]);
    }
    histories.iter_mut().try_for_each(|history| history.nodes.check_alive())
}

/// Has a row for each device whose samples are all there.
fn of_fleet(times: &Range<LogTime>) -> String {
    let count = times.end.since_ms(times.start) / MINUTE_MS;
    let readings = readings(times);
    format!("SELECT device, avg(value) {readings} GROUP BY device HAVING count(value) = {count}")
}

/// Has a row for each hour whose samples are all there.
fn of_device(number: usize, times: &Range<LogTime>) -> String {
    let (readings, device) = (readings(times), id(number));
    format!(
        "SELECT date_bin('1 hour', time), avg(value) {readings} AND device = '{device}' GROUP BY 1 HAVING count(value) = 60"
    )
}

fn readings(times: &Range<LogTime>) -> String {
    let [from, until] = [times.start, times.end].map(rfc_3339);
    format!("FROM readings WHERE name = '{READING}' AND time >= '{from}' AND time < '{until}'")
}

/// Both clocks stop when the readings can be queried. Drover seals them later.
async fn import(sitting: &mut Sitting) -> anyhow::Result<()> {
    let traffic = Traffic::sealed(sitting.options.scaled(DEVICES), sitting.options.hours.into());
    let (csv, rows) = (traffic.csv()?, traffic.messages() as f64);
    let [mut ours, mut theirs] = [Vec::new(), Vec::new()];
    for _ in 0..sitting.options.repeats() {
        let (nodes, fleet) = hub::start(1, traffic.shards).await?;
        nodes.admin().create_devices(&fleet, 0..traffic.devices).await?;
        let (operator, began) = (nodes.operator(0)?, Instant::now());
        operator
            .run(&["import", "readings"], csv.path(), &[])
            .await?
            .map_err(anyhow::Error::msg)?;
        ours.push(rows / began.elapsed().as_secs_f64());
        let (backend, last) = (nodes.admin().backends().remove(0), id(traffic.devices - 1));
        chart(&backend, last, &traffic.times(), HOUR_MS, traffic.rounds()).await?;
        drop(nodes);
        theirs.push(rows / others::measure(sitting, csv.path(), None).await?.postgres_copy);
    }
    sitting.add(Row::Import, System::Drover1, IMPORTED, ours);
    sitting.add(Row::Import, System::Postgres, IMPORTED, theirs);
    Ok(())
}
