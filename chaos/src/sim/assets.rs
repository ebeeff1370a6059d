//! An asset that adds up three meters. The first pauses at times, and the second goes offline and sends a backlog.
//!
//! All of them are guests, so the checks of telemetry skip them. [`Sum`] checks the results.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_cluster::core::change::Condition;
use drover_cluster::core::definitions::Kind;
use drover_cluster::core::ids::DeviceId;
use drover_cluster::core::json::parse_object;
use drover_cluster::core::message::{Source, StoredMessage};
use drover_cluster::wire::message::Content;
use drover_cluster::{Cluster, Error};
use serde_json::{Value, json};

use super::clock::EPOCH_MS;
use crate::promises::assets::{Point, Sum};

pub(super) const METERS: [&str; 3] = ["guest-meter-0", "guest-meter-1", "guest-meter-2"];
const ASSET: &str = "guest-hall";
const EVERY_MS: u64 = 2_000;
const STALE_MS: u64 = 6_000;
/// The asset begins by the clock of the node that computes it, which may be ahead of its shard's.
const BEGIN_MS: u64 = 3_000;
/// The meters repeat their behaviour after this many seconds.
const CYCLE_S: u64 = 20;
const PAUSED_S: Range<u64> = 11..20;
const OFFLINE_S: Range<u64> = 1..13;

pub(super) fn meter(place: usize) -> DeviceId {
    METERS[place].parse().expect("a legal id")
}

/// Defines the asset and its type. It may be repeated.
pub(super) async fn define(cluster: &Cluster) -> Result<(), Error> {
    // `single` has results where `total` has gaps. Filling those must not store them again.
    let kind = json!({
        "every": format!("{}s", EVERY_MS / 1_000),
        "staleAfter": format!("{}s", STALE_MS / 1_000),
        "readings": { "total": { "formula": "SUM(meters.p)" }, "single": { "formula": "steady.p" } },
    });
    let asset = json!({ "type": "hall", "inputs": { "meters": METERS, "steady": METERS[2] } });
    for (kind, name, document) in [(Kind::DeviceType, "hall", kind), (Kind::Asset, ASSET, asset)] {
        let document = parse_object(document.to_string().as_bytes()).expect("a small object");
        cluster.define(kind, name, Condition::Any, document).await?;
    }
    Ok(())
}

/// The body with a meter's samples of these seconds of the run. `None`: it sends nothing now.
///
/// Each meter has its own three digits of the sum, so no wrong choice of samples gives a right result.
pub(super) fn body(place: usize, seconds: Range<u64>) -> Option<String> {
    let is_offline = place == 1 && OFFLINE_S.contains(&(seconds.end % CYCLE_S));
    let measured = seconds.filter(|second| place != 0 || !PAUSED_S.contains(&(second % CYCLE_S)));
    let sample = |second: u64| json!({ "ts": EPOCH_MS + second * 1_000, "p": (second + 1) * 1_000_u64.pow(place as u32) });
    let samples: Vec<_> = measured.map(sample).collect();
    (!is_offline && !samples.is_empty()).then(|| Value::Array(samples).to_string())
}

fn points(stored: &StoredMessage, pointer: &str) -> Vec<Point> {
    let content = Content::decode(stored.message.clone()).unwrap_or_default();
    Point::all_in(&content.body, stored.at.get(), pointer)
}

/// The readings of the asset.
pub(super) fn sums(streams: &BTreeMap<u32, Vec<StoredMessage>>) -> [Sum; 2] {
    let all = || streams.values().flatten();
    let series = |device: &str, pointer: &str| -> Vec<Point> {
        let sent =
            all().filter(|it| it.source == Source::Telemetry && it.device.as_str() == device);
        sent.flat_map(|it| points(it, pointer)).collect()
    };
    let created = all().find(|it| it.device.as_str() == ASSET);
    let from_ms = created.map_or(EPOCH_MS, |it| it.at.get() + BEGIN_MS);
    [("total", &METERS[..]), ("single", &METERS[2..])].map(|(name, members)| Sum {
        name: format!("{name} of {ASSET}"),
        every_ms: EVERY_MS,
        stale_ms: STALE_MS,
        from_ms,
        members: members.iter().map(|member| series(member, "/p")).collect(),
        results: series(ASSET, &format!("/values/{name}")),
    })
}
