//! An asset that adds up the sequence numbers of the tank and of another device. [`Sum`] checks its results.
//!
//! The asset is in the shard of the pump. So the kills that a run aims at the tank and the pump also hit a member and the asset.

use std::time::Duration;

use drover_core::message::Source;
use drover_proto::admin::Message;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::backend::unix_ms;
use super::plan::Plan;
use super::pumped::Pumped;
use super::readback::log_of;
use crate::nodes::Nodes;
use crate::promises::assets::{Assets, Point, Sum};

/// The prefix of the asset's name.
pub(super) const HALLS: &str = "guest-hall-";
const MEMBERS: [&str; 2] = ["kill-0", "kill-1"];
const EVERY_MS: u64 = 2_000;
const STALE_MS: u64 = 6_000;
/// Much longer than an asset needs to catch up and to fill its gaps.
const PATIENCE: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Summed {
    name: String,
    shard: u32,
}

impl Summed {
    /// `None`: the plan has no such asset.
    pub(super) fn of(plan: &Plan) -> Option<Self> {
        let [_, shard] = Pumped::of(plan)?.shards;
        let mut names = (0..100_000).map(|number| format!("{HALLS}{number}"));
        Some(Self { name: names.find(|name| plan.shard_of(name).ok() == Some(shard))?, shard })
    }

    /// Defines the asset and its type. Call this when the members exist.
    pub(super) async fn start(&self, nodes: &Nodes) -> anyhow::Result<()> {
        let kind = json!({
            "every": format!("{}s", EVERY_MS / 1_000),
            "staleAfter": format!("{}s", STALE_MS / 1_000),
            "readings": { "total": { "formula": "SUM(meters.sequence)" } },
        });
        nodes.admin().define("device-type", "hall", &kind.to_string()).await?;
        let asset = json!({ "type": "hall", "inputs": { "meters": MEMBERS } });
        nodes.admin().define("asset", &self.name, &asset.to_string()).await
    }

    /// Call this when the members have stopped sending. It waits for the results that are still due.
    pub(super) async fn check(&self, plan: &Plan, nodes: &Nodes) -> anyhow::Result<Assets> {
        let (until, mut members) = (Instant::now() + PATIENCE, Vec::new());
        for member in MEMBERS {
            members.push(log_of(nodes, plan.shard_of(member)?, member).await?);
        }
        loop {
            let found = sum(&self.name, &members, &log_of(nodes, self.shard, &self.name).await?);
            if found.gap().is_none() || Instant::now() > until {
                return Ok(Assets {
                    results: found.results.len() as u64,
                    violations: found.check(),
                });
            }
            sleep(PAUSE).await;
        }
    }
}

fn sum(name: &str, members: &[Vec<Message>], asset: &[Message]) -> Sum {
    let members: Vec<_> = members.iter().map(|log| points(log, "/sequence")).collect();
    let results = points(asset, "/values/total");
    // The asset begins after its members. If it has no result, their last sample shows a gap.
    let last_ms = members.iter().flatten().map(|it| it.time_ms).max().unwrap_or_default();
    let from_ms = results.iter().map(|it| it.time_ms).min().unwrap_or(last_ms);
    Sum { name: name.to_owned(), every_ms: EVERY_MS, stale_ms: STALE_MS, from_ms, members, results }
}

fn points(log: &[Message], pointer: &str) -> Vec<Point> {
    let telemetry = log.iter().filter(|it| it.source == Source::Telemetry.name());
    telemetry
        .flat_map(|it| Point::all_in(&it.body, it.enqueued.as_ref().map_or(0, unix_ms), pointer))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kill::backend::timestamp;

    fn logged(at_ms: u64, body: serde_json::Value) -> Message {
        Message {
            source: Source::Telemetry.name().to_owned(),
            enqueued: Some(timestamp(at_ms)),
            body: body.to_string().into_bytes(),
            ..Message::default()
        }
    }

    #[test]
    fn a_doctored_log_of_the_asset_is_rejected() {
        let sent = |at_ms, sequence: u64| logged(at_ms, json!({ "sequence": sequence }));
        let members = [vec![sent(1_000, 1), sent(3_000, 2)], vec![sent(1_500, 10)]];
        let violations = |results: &[(u64, u64)]| {
            let row = |(ts, total): &(u64, u64)| json!({ "ts": ts, "values": { "total": total } });
            let log: Vec<_> = results.iter().map(|it| logged(9_000, row(it))).collect();
            sum("hall", &members, &log).check().len()
        };
        let (first, second, third) = ((2_000, 11), (4_000, 12), (6_000, 12));
        assert_eq!(violations(&[first, second, third]), 0);
        for results in [
            &[first, second, second, third][..],
            &[first, (4_000, 11), third],
            &[first, second, third, (8_000, 2)],
            &[first, third],
            &[],
        ] {
            assert_eq!(violations(results), 1, "{results:?}");
        }
    }
}
