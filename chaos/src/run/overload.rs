//! Overloads all nodes: a crowd of devices joins the workload, and the nodes get a small share of the CPU time that both need.

use std::time::Duration;

use anyhow::ensure;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::seen::Seen;
use crate::cgroup::Quotas;
use crate::load::field::{Counts, Failures, Field, Habits, Resends};
use crate::nodes::Nodes;
use crate::peers::until_ok;

/// The workload alone has fewer connections than the windows have room.
const DEVICES: usize = 600;
const NAME: &str = "guest-crowd-{n}";
const HABITS: Habits =
    Habits { every: Duration::from_millis(500), resends: Resends::Unacknowledged };
/// Another fault may keep devices out. They go on trying.
const GATHER_MAX: Duration = Duration::from_secs(5);
/// A busy node needs less for each message, so half of its usual time would hardly overload it.
const SHARE: std::ops::Range<f64> = 0.03..0.15;
/// Nodes that another fault has stopped use nothing.
const CORES_MIN: f64 = 0.002;
const MEASURED: Duration = Duration::from_millis(500);
/// From this wait on, a node reports lag.
const LATE_US: u64 = 2_000_000;

/// Registers the devices. This needs a healthy cluster.
pub(super) async fn register(nodes: &Nodes) -> anyhow::Result<()> {
    nodes.admin().create_devices(&nodes.fleet(NAME), 0..DEVICES).await
}

/// The evidence is the number of samples of the crowd that were late, or that still wait behind another.
pub(super) async fn install(
    quotas: &Quotas,
    nodes: &Nodes,
    random: &mut StdRng,
) -> anyhow::Result<Seen> {
    let crowd = Field::start(&nodes.fleet(NAME), 0..DEVICES, HABITS);
    let is_online = async || {
        ensure!(crowd.look().online == DEVICES, "some devices are offline");
        Ok(())
    };
    until_ok("the crowd is online", GATHER_MAX, is_online).await.ok();
    let cores = CORES_MIN.max(cores_of_a_node(nodes).await * random.random_range(SHARE));
    quotas.set(cores)?;
    // Earlier waits do not count.
    crowd.look();
    Ok(Seen::later(async move |mut over| {
        over.wait_for(|is_over| *is_over).await?;
        let Counts { waiting, latencies_us, failures, .. } = crowd.look();
        let late = latencies_us.iter().filter(|it| **it >= LATE_US).count();
        let Failures { closed, .. } = Failures::sum(failures);
        let complaint = format!("the hub has closed {closed} connections in an overload");
        let seen = Seen::of(
            (late + waiting.saturating_sub(DEVICES)) as u64,
            format!("{cores:.3} cores a node"),
        );
        Ok(seen.suffering((closed > 0).then_some(complaint)))
    }))
}

async fn cores_of_a_node(nodes: &Nodes) -> f64 {
    // A node may end because of another fault.
    let used = |node| nodes.usage_of(node).map(|it| it.cpu).unwrap_or_default();
    let used = || (0..nodes.count()).map(used).sum::<Duration>();
    let before = used();
    sleep(MEASURED).await;
    used().saturating_sub(before).div_duration_f64(MEASURED) / nodes.count() as f64
}
