//! Measures what a year of history costs a hub with default settings (P11): starting, charts, backups and [`repairs`].

mod repairs;

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use drover_core::readings::rollup::HOUR_MS;
use tokio::time::{Instant, sleep};

use super::figures::{System, median};
use super::hub::{self, RESTART_TIMEOUT, SETTLE, SHARDS};
use super::{Row, Sitting};
use crate::aged::{Age, Aged, HOURLY_DEVICES, YEAR_DAYS};
use crate::nodes::Nodes;
use crate::process::disk_bytes;

/// A figure with an upper bound: its name, the bound and the unit.
pub(super) type Goal = (&'static str, f64, &'static str);

const BACKUP: Goal = ("aged hub: the second backup to the first", 3.0, " %");
/// Each figure of a hub at rest, and the goal for its ratio.
const AT_REST: [(&str, Goal); 4] = [
    ("start of a node, ms", ("aged hub: start-up to a hub of one day", 1.5, " ×")),
    ("memory of the largest node, MB", ("aged hub: memory to a hub of one day", 1.5, " ×")),
    ("last day by hour, p50 ms", ("aged hub: chart from rollups to a hub of one day", 1.5, " ×")),
    (
        "last day by minute, p50 ms",
        ("aged hub: chart from segments to a hub of one day", 1.5, " ×"),
    ),
];
const DEVICES: usize = 10_000;
/// A start and a round of charts are short and noisy.
const TURNS: usize = 5;
const PATIENCE: Duration = Duration::from_mins(30);

pub(super) fn goals() -> impl Iterator<Item = Goal> {
    repairs::GOALS.into_iter().chain(AT_REST.map(|(_, goal)| goal)).chain([BACKUP])
}

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Aged) {
        let result = Box::pin(measure(sitting)).await;
        sitting.note("the aged hub", result);
    }
}

fn add(sitting: &mut Sitting, metric: &'static str, value: f64) {
    sitting.add(Row::Aged, System::Drover3, metric, vec![value]);
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = &sitting.options;
    let age = Age {
        devices: options.scaled(DEVICES),
        days: options.scaled(YEAR_DAYS),
        filler_bytes: usize::from(options.gigabytes) * 1_000_000_000 / YEAR_DAYS / SHARDS as usize,
    };
    let (began, target) = (Instant::now(), tempfile::tempdir()?);
    let mut old = Hub::start(age, age.days - 1).await?;
    add(sitting, "s to make the hub", began.elapsed().as_secs_f64());
    let first = old.back_up(sitting, target.path(), "first backup, s").await?;
    old.aged.grow(1).await?;
    old.aged.install(&mut old.nodes).await?;
    add(sitting, "files on each node", old.aged.files()?.len() as f64);
    add(sitting, "history on each node, MB", old.bytes()? / 1e6);
    let compared = compare(sitting, &mut old).await;
    sitting.note("the aged hub at rest", compared);
    let repaired = repairs::outages(sitting, &mut old).await;
    sitting.note("outages in the aged hub", repaired);
    // It also has the messages of those measurements, as a running hub has an unsealed tail.
    let second = old.back_up(sitting, target.path(), "second backup, s").await? - first;
    add(sitting, "first backup, MB", first / 1e6);
    add(sitting, "second backup, MB", second / 1e6);
    add(sitting, BACKUP.0, 100.0 * second / first);
    target.close()?;
    repairs::replacement(sitting, &mut old).await?;
    old.nodes.check_alive()
}

/// Takes turns with a hub that has only the last day.
async fn compare(sitting: &mut Sitting, old: &mut Hub) -> anyhow::Result<()> {
    let mut young = Hub::start(Age { days: 1, ..old.age }, 1).await?;
    // The first start has replayed the writes of the installation.
    for hub in [&mut *old, &mut young] {
        for node in 0..hub.nodes.count() {
            hub.restart(node).await?;
        }
    }
    // Upkeep, sealing and retention read the manifests within ten seconds.
    sleep(SETTLE * 3).await;
    let mut turns = [Vec::new(), Vec::new()];
    for _ in 0..TURNS {
        turns[0].push(old.at_rest().await?);
        turns[1].push(young.at_rest().await?);
    }
    for (place, (metric, (goal, ..))) in AT_REST.into_iter().enumerate() {
        for (system, turns) in [System::Drover3, System::OneDay].into_iter().zip(&turns) {
            sitting.add(Row::Aged, system, metric, turns.iter().map(|it| it[place]).collect());
        }
        let ratio = sitting.figures.ratio(Row::Aged, metric, System::Drover3, System::OneDay);
        sitting.add(Row::Aged, System::Drover3, goal, Vec::from_iter(ratio));
    }
    young.nodes.check_alive()
}

struct Hub {
    nodes: Nodes,
    aged: Aged,
    age: Age,
}

impl Hub {
    async fn start(age: Age, days: usize) -> anyhow::Result<Self> {
        let mut aged = Aged::new(age, SHARDS)?;
        aged.grow(days).await?;
        let (mut nodes, _) = hub::start(3, SHARDS).await?;
        aged.install(&mut nodes).await?;
        Ok(Self { nodes, aged, age })
    }

    fn bytes(&self) -> anyhow::Result<f64> {
        Ok(self.aged.files()?.iter().map(|file| file.bytes as f64).sum())
    }

    /// Returns the size of the target afterwards.
    async fn back_up(
        &self,
        sitting: &mut Sitting,
        target: &Path,
        metric: &'static str,
    ) -> anyhow::Result<f64> {
        let (operator, began) = (self.nodes.operator(0)?.waiting(PATIENCE), Instant::now());
        operator.backup("create", target, &[]).await?.map_err(anyhow::Error::msg)?;
        add(sitting, metric, began.elapsed().as_secs_f64());
        let bytes = disk_bytes(target).await? as f64;
        ensure!(bytes >= 0.99 * self.bytes()?, "a backup of {bytes} bytes lacks history");
        Ok(bytes)
    }

    /// The node that leads the fewest shards.
    async fn follower(&self) -> anyhow::Result<usize> {
        self.nodes.until_led(RESTART_TIMEOUT).await?;
        let nodes = self.nodes.admin().status().await?.nodes;
        Ok((0..nodes.len()).min_by_key(|node| nodes[*node].leaders).unwrap_or_default())
    }

    /// Returns the time until the node is ready.
    async fn restart(&mut self, node: usize) -> anyhow::Result<Duration> {
        self.nodes.kill(node).await?;
        let began = Instant::now();
        self.nodes.restart(node)?;
        while let Err(error) = crate::http::get(self.nodes.ports(node).http, "/readyz").await {
            ensure!(began.elapsed() < RESTART_TIMEOUT, "node {} is not ready: {error}", node + 1);
            sleep(Duration::from_millis(10)).await;
        }
        Ok(began.elapsed())
    }

    /// The figures of [`AT_REST`].
    async fn at_rest(&mut self) -> anyhow::Result<[f64; 4]> {
        let (by_hour, by_minute) = (self.charts(HOUR_MS).await?, self.charts(60_000).await?);
        let mut memory = 0;
        for node in 0..self.nodes.count() {
            memory = self.nodes.usage_of(node)?.rss_bytes.max(memory);
        }
        let follower = self.follower().await?;
        let start = self.restart(follower).await?;
        // The node's first upkeep must not slow the other hub's turn.
        sleep(Duration::from_secs(1)).await;
        Ok([start.as_secs_f64() * 1e3, memory as f64 / 1e6, by_hour, by_minute])
    }

    /// The median time for a chart of the last day, in milliseconds. It asks at a follower, so both hubs forward the request.
    async fn charts(&self, every_ms: u64) -> anyhow::Result<f64> {
        let backend = self.nodes.admin().anew().backends().remove(self.follower().await?);
        let mut took = Vec::new();
        for device in 0..HOURLY_DEVICES {
            took.push(self.aged.chart(&backend, device, 1, every_ms).await?.as_secs_f64() * 1e3);
        }
        Ok(median(&took).unwrap_or_default())
    }
}
