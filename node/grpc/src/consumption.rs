//! The consumption of all devices that matched a condition at the time, summed by group.
//!
//! A caller's scope applies. Too many devices are refused, because a part of a sum misleads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use drover_cluster::features::readings::consumption::{BarLength, Calendar};
use drover_cluster::features::readings::meters::MeterQuery;
use drover_cluster::{Cluster, Error};
use drover_core::assets::{Place, Tree};
use drover_core::definitions::Kind;
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::render_value;
use drover_core::query::fleet::Attribute;
use drover_core::query::{AssetUse, Expression, Path, Segment};
use drover_core::readings::consumption::Bar;
use drover_core::readings::meter::Meter;
use drover_proto::admin::{
    ConsumptionBar, ConsumptionGroup, SummarizeConsumptionRequest, SummarizeConsumptionResponse,
};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::Status;

use super::convert;
use super::fleet_readings::{DEVICES_AT_ONCE, listed_name};
use super::readings::times;
use super::status::{self, Invalid};

const DEVICES_MAX: usize = 2_000;
/// The meters of one read.
const PAGE: u32 = 100;
/// Bars of all groups together, so that the answer fits into one message.
const BARS_MAX: usize = 100_000;

type Groups = Vec<(Range<LogTime>, String)>;

pub(super) async fn summarize(
    cluster: &Cluster,
    request: SummarizeConsumptionRequest,
) -> Result<SummarizeConsumptionResponse, Status> {
    let times = times(request.from, request.until).map_err(status::of)?;
    let per = BarLength::named(&request.per).map_err(status::of)?;
    let zone = if request.zone.is_empty() { cluster.time_zone() } else { request.zone.as_str() };
    let calendar = &Calendar::new(per, zone, &times).map_err(status::of)?;
    let name = &listed_name("name", &request.name)?;
    let by = Grouping::parse(&request.by).map_err(status::of)?;
    let meters = Box::pin(select(cluster, &request, &by, calendar)).await?;
    let mut devices = stream::iter(meters)
        .map(|(meter, groups)| async move {
            let sums = Box::pin(cluster.consumption(&meter, name, calendar, &groups)).await;
            sums.map(|sums| (meter.device, sums))
        })
        .buffered(DEVICES_AT_ONCE);
    let (mut groups, mut silent_devices) = (BTreeMap::<String, ConsumptionGroup>::new(), 0);
    let mut counted = BTreeMap::<String, BTreeSet<DeviceId>>::new();
    while let Some((device, sums)) = devices.try_next().await.map_err(status::of)? {
        if sums.values().flatten().flatten().all(|bar| bar.increase.is_none()) {
            // A meter has no bars after it was replaced, and is not silent.
            silent_devices += u32::from(!sums.is_empty());
            continue;
        }
        for (group, bars) in sums {
            counted.entry(group.clone()).or_default().insert(device.clone());
            add_device(groups.entry(group).or_default(), &bars);
        }
        if groups.len() * (calendar.edges().len() - 1) > BARS_MAX {
            let problem = format!("the groups have more than {BARS_MAX} bars: make them longer");
            return Err(status::of(Invalid::new("by", problem)));
        }
    }
    if counted.values().any(|ids| may_count_twice(cluster, ids)) {
        let problem = "an asset and its members may have the same counter: add AND NOT isAsset, or choose assets of one level";
        return Err(status::of(Invalid::new("devices", problem.to_owned())));
    }
    Ok(SummarizeConsumptionResponse {
        edges: calendar.edges().iter().copied().map(convert::timestamp).collect(),
        groups: groups
            .into_iter()
            .map(|(name, group)| ConsumptionGroup { name, ..group })
            .collect(),
        silent_devices,
        zone: zone.to_owned(),
    })
}

/// Whether a sum has an asset and a device, or an asset and one below it.
fn may_count_twice(cluster: &Cluster, ids: &BTreeSet<DeviceId>) -> bool {
    let asset = |id: &DeviceId| cluster.definition(Kind::Asset, id.as_str()).ok();
    let mut left: Vec<_> = ids.iter().filter_map(asset).collect();
    if left.is_empty() || ids.len() == 1 {
        return false;
    }
    let (mut has_both, mut seen) = (left.len() < ids.len(), BTreeSet::new());
    while !has_both && let Some(definition) = left.pop() {
        let Some(parent) = definition.asset() else { continue };
        has_both = parent.ids().any(|id| ids.contains(id));
        left.extend(parent.ids().filter_map(asset).filter(|it| seen.insert(it.name.clone())));
    }
    has_both
}

/// The meters, each with the names of its groups over time.
async fn select(
    cluster: &Cluster,
    request: &SummarizeConsumptionRequest,
    by: &Grouping,
    calendar: &Calendar,
) -> Result<Vec<(Meter, Groups)>, Status> {
    let invalid = |field: &'static str, problem: String| status::of(Invalid::new(field, problem));
    Expression::<Attribute>::condition(&request.devices)
        .map_err(|it| invalid("devices", it.to_string()))?;
    let asset = Some(request.asset.as_str()).filter(|it| !it.is_empty());
    let (tree, assets) = if asset.is_some() || *by == Grouping::Asset {
        (cluster.asset_tree().await.map_err(status::of)?, AssetUse::IfNamed)
    } else {
        (Tree::default(), AssetUse::IfFiltered)
    };
    let devices = cluster.with_predecessors(&request.devices).await.map_err(status::of)?;
    let query = &MeterQuery { devices, assets, times: calendar.times(), limit: PAGE };
    let count = cluster.meta().ok_or_else(|| status::of(Error::NotInitialized))?.shard_count;
    let (mut left, mut all) =
        (count.shards().map(|shard| (shard, None)).collect::<Vec<_>>(), Vec::new());
    while !left.is_empty() {
        let starts = left.split_off(left.len().saturating_sub(DEVICES_AT_ONCE));
        let pages =
            starts.iter().map(|(shard, after)| cluster.meters(*shard, query, Option::clone(after)));
        let pages = try_join_all(pages.collect::<Vec<_>>()).await.map_err(status::of)?;
        for ((shard, _), (meters, next)) in starts.into_iter().zip(pages) {
            left.extend(next.map(|next| (shard, Some(next))));
            for meter in meters {
                let groups =
                    meter.groups(&tree, |tags, place| by.name(&meter.device, tags, place, asset));
                all.extend((!groups.is_empty()).then_some((meter, groups)));
            }
        }
        if all.len() > DEVICES_MAX {
            return Err(invalid(
                "devices",
                format!("more than {DEVICES_MAX} devices match: narrow the condition"),
            ));
        }
    }
    // Sums of doubles depend on their order.
    all.sort_by(|one, other| one.0.device.cmp(&other.0.device));
    Ok(all)
}

#[derive(Debug, PartialEq)]
enum Grouping {
    Nothing,
    Device,
    Asset,
    /// The path below `tags`.
    Tag(Vec<Segment>),
}

impl Grouping {
    fn parse(by: &str) -> Result<Self, Invalid> {
        match (by, Path::parse(by)) {
            ("", _) => Ok(Self::Nothing),
            ("deviceId", _) => Ok(Self::Device),
            ("asset", _) => Ok(Self::Asset),
            (_, Ok(path)) if by.starts_with("tags.") => Ok(Self::Tag(path.segments[1..].to_vec())),
            _ => Err(Invalid::new("by", "use deviceId, asset, or a tag such as tags.site")),
        }
    }

    /// The group of a device at some time. `None`: it was not below `asset`, or is in no asset to group by.
    fn name(
        &self,
        device: &DeviceId,
        tags: &Object,
        place: &Place,
        asset: Option<&str>,
    ) -> Option<String> {
        let mut parts = place.below(asset);
        if parts.is_empty() && (asset.is_some() || *self == Self::Asset) {
            return None;
        }
        if parts.len() > 1 {
            parts.remove(device.as_str());
        }
        let text =
            |value: &Value| value.as_text().map_or_else(|| render_value(value), str::to_owned);
        Some(match self {
            Self::Asset if parts.len() == 1 => parts.into_iter().collect(),
            Self::Nothing | Self::Asset => String::new(),
            Self::Device => device.to_string(),
            Self::Tag(path) => Segment::find(tags, path).map(text).unwrap_or_default(),
        })
    }
}

fn add_device(group: &mut ConsumptionGroup, bars: &[Option<Bar>]) {
    group.devices += 1;
    group.bars.resize_with(bars.len(), ConsumptionBar::default);
    for (sum, bar) in group.bars.iter_mut().zip(bars) {
        let Some(bar) = bar else { continue };
        if let Some(increase) = bar.increase {
            *sum.increase.get_or_insert(0.0) += increase;
        }
        sum.resets += bar.resets;
        sum.incomplete_devices += u32::from(bar.is_incomplete);
    }
}
