//! Measures the backlogs of routes and the losses of readers, in the shards that this node leads.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::gaps::ReaderKind;
use tokio::time::sleep;

use super::broker::subscriptions;
use crate::consumers::metrics;
use crate::critical_tasks::Task::Endless;
use crate::hub::cluster::Cluster;
use crate::reads::gaps::Readers;
use crate::shard::leader::ShardLeader;
use crate::shard::summary::Losses;
use crate::storage::{Error, at_length};
use crate::wire::consumer::Loss;

const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Sums {
    /// By the name of the route.
    backlogs: BTreeMap<String, u64>,
    losses: BTreeMap<ReaderKind, Loss>,
}

pub(super) async fn measure(cluster: Cluster) {
    cluster.spawn(Endless("session backlogs"), subscriptions::backlogs::watch(cluster.detached()));
    let mut former = BTreeMap::<String, u64>::new();
    loop {
        let mut sums = Sums::default();
        at_length(|| {
            for leader in ShardLeader::all(&cluster.shared.arc()) {
                if let Err(error) = sums.add(&leader) {
                    leader.report_unreadable("backlogs", &error);
                }
            }
        });
        // A series cannot be removed, so it returns to 0 when its route or the last shard has gone.
        for route in former.keys().chain(sums.backlogs.keys()) {
            metrics::backlog(route, sums.backlogs.get(route).copied().unwrap_or_default());
        }
        for kind in ReaderKind::ALL {
            metrics::loss(kind, sums.losses.get(&kind).copied().unwrap_or_default());
        }
        *cluster.shared.state::<Losses>().0.lock() = sums.losses;
        former = sums.backlogs;
        sleep(INTERVAL).await;
    }
}

impl Sums {
    fn add(&mut self, leader: &ShardLeader) -> Result<(), Error> {
        let readers = Readers::of(&leader.shared, leader.shard)?;
        let routes = readers.routes()?;
        for (name, route) in &routes {
            *self.backlogs.entry(name.clone()).or_default() += route.backlog;
        }
        for (reader, loss) in readers.losses(&routes)? {
            self.losses.entry(reader.kind).or_default().merge(loss);
        }
        Ok(())
    }
}
