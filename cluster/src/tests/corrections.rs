//! The rollups follow a correction without the help of its caller.

use drover_core::ids::LogTime;
use drover_core::operations::Import;
use drover_core::readings::Grid;
use drover_core::readings::corrections::{Action, Selection};
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};

use super::history::{sealing_with, send};
use super::*;
use crate::features::readings::reads::GetCorrections;
use crate::storage::series::segments::plan::Sealing;
use crate::wire::message::Content;

fn around(now: LogTime) -> std::ops::Range<LogTime> {
    now.minus_ms(DAY_MS)..now.plus_ms(DAY_MS)
}

fn above(cluster: &Cluster, bound: f64) -> Selection {
    let (name, times) = ("t".to_owned(), around(cluster.now()));
    Selection { name, times, above: Some(bound), ..Selection::default() }
}

/// A node that seals nothing for a day. Its rollups have two readings, 1 and 2.
async fn rolled_up(pump: &DeviceId) -> Node {
    let configure = |config: &mut Config| {
        config.sealing = Sealing::default();
        config.limits.retention_interval = 2 * PATIENCE;
    };
    let node = sealing_with(1, configure).await.remove(0);
    let cluster = &node.cluster;
    create(cluster, pump).await;
    send(cluster, pump, &[1, 2, 3].map(|t| format!(r#"{{"t":{t}}}"#))).await;
    let done = Box::pin(cluster.delete_readings(pump, above(cluster, 2.0))).await.expect("deleted");
    assert_eq!((done.deleted, charted(cluster, pump).await), (1, 2));
    node
}

/// Does what a call does that ends when its correction is stored.
async fn delete_and_leave(cluster: &Cluster, pump: &DeviceId) {
    let read = GetCorrections { device: pump.clone(), periods: Vec::new() };
    let (seen, ..) = cluster.read(shard(cluster, pump), read).await.expect("a leader");
    let body = format!(r#"[{{"ts":{},"values":{{}}}}]"#, cluster.now()).into();
    let messages = vec![Content { body, ..Content::default() }.encode()];
    let correction = Some(Box::new((Action::Delete, above(cluster, 1.0))));
    cluster.ask(pump, Import { seen, messages, correction }).await.expect("stored");
}

async fn charted(cluster: &Cluster, pump: &DeviceId) -> u64 {
    let grid = Grid::new(HOUR_MS).expect("not zero");
    let chart = cluster.chart(pump, "t", around(cluster.now()), grid).await.expect("a chart");
    chart.buckets.iter().map(|it| it.count).sum()
}

#[tokio::test(start_paused = true)]
async fn a_chart_loses_a_deleted_reading_at_once_although_the_caller_has_left() {
    let pump = id("pump");
    let Node { cluster, .. } = &rolled_up(&pump).await;
    delete_and_leave(cluster, &pump).await;
    until("the chart has one reading", async || charted(cluster, &pump).await == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_rolls_up_a_correction_that_was_only_stored() {
    let pump = id("pump");
    let former = rolled_up(&pump).await;
    let mut config = former.cluster.shared.config.clone();
    config.limits.retention_interval = Duration::from_secs(1);
    let history = Arc::clone(&former.cluster.shared.history);
    let _no_commits = history.counting.lock().await;
    delete_and_leave(&former.cluster, &pump).await;
    former.cluster.stop(5_000).await;

    let (_pipes, mut switches) = switches_in_memory(1);
    let (_, (_, switch)) = switches.pop_first().expect("one node");
    let Node { cluster, .. } = &run(config, former.disk, switch, BTreeMap::new()).await;
    until("the chart has one reading", async || charted(cluster, &pump).await == 1).await;
}
