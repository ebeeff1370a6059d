//! Hands leadership over to the replica that the placement prefers.
//!
//! The first replica of a placement should lead, so that load is spread as planned. After a failure another one leads. When the
//! first one is back and has caught up, it gets the leadership again, a few groups at a time, because each hand-over pauses
//! writes for an election.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::time::sleep;

use super::group::Group;
use super::groups::Groups;
use crate::storage::state;

/// How often a node checks the groups that it leads.
const PERIOD: Duration = Duration::from_secs(2);
/// Limit of hand-overs in one period.
const TRANSFERS_MAX: usize = 8;
/// Each new leader reads all devices of its group. So a term lasts one more period for every so many, up to a minute.
const DEVICES_PER_PERIOD: u64 = 4_000;
const PERIODS_MAX: u64 = 30;

/// Runs until the node stops.
pub(crate) async fn run(groups: Groups) {
    let mut random = match groups.seed() {
        Some(seed) => SmallRng::seed_from_u64(seed),
        None => SmallRng::from_os_rng(),
    };
    let mut ages = BTreeMap::<(GroupId, u64), u64>::new();
    loop {
        // Random intervals, so that nodes do not hand over all at once.
        sleep(PERIOD.mul_f64(random.random_range(0.75..1.25))).await;
        let running = groups.watch().borrow().clone();
        // A group that was just handed over stays for a period, because its former leader may be about to stop.
        let term = |group: &Group| (group.id(), group.leadership().borrow().term);
        let terms = running.values().map(term);
        ages = terms.map(|term| (term, ages.get(&term).map_or(0, |age| age + 1))).collect();
        let misplaced = running.values().filter_map(|group| {
            let (to, age) = (preferred(&groups, group)?, *ages.get(&term(group))?);
            (age > extra_periods(&groups, group)).then(|| (group.clone(), to))
        });
        for (group, to) in misplaced.take(TRANSFERS_MAX).collect::<Vec<_>>() {
            match group.transfer_leader(to).await {
                Ok(()) => tracing::info!(group = %group.id(), %to, "handed the leadership over"),
                Err(error) => {
                    tracing::info!(group = %group.id(), %to, %error, "could not hand the leadership over");
                    break;
                }
            }
        }
    }
}

fn extra_periods(groups: &Groups, group: &Group) -> u64 {
    let streams = group.shards().into_iter().map(|it| state::stream(groups.store(), it.shard()));
    let devices: u64 = streams.flatten().map(|stream| stream.device_count).sum();
    PERIODS_MAX.min(devices / DEVICES_PER_PERIOD)
}

/// The node that should lead instead of this one, if its replica can.
fn preferred(groups: &Groups, group: &Group) -> Option<NodeId> {
    let GroupId::Shard(shard) = group.id() else { return None };
    if !group.leadership().borrow().serving {
        return None;
    }
    let (first, goes) = {
        let meta = groups.meta();
        let meta = meta.borrow();
        let meta = meta.as_ref()?;
        let first = *meta.placement.get(&shard)?.first()?;
        (first, meta.membership.begun(shard).is_some_and(|m| m.from == Some(first)))
    };
    if first == groups.node() || goes || !groups.peers().is_connected(first) {
        return None;
    }
    let replicas = group.replicas();
    let voter = replicas.voters.iter().find(|replica| replica.node() == first)?;
    let patience = Duration::from_millis(groups.timing(group.id()).election_max_ms);
    let answers = group.silence(*voter).is_some_and(|silence| silence < patience);
    (answers && !replicas.is_changing && replicas.has_caught_up(*voter)).then_some(first)
}
