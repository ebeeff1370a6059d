//! The pages of SQL's function `consumption`.

use drover_cluster::features::readings::consumption::{BarLength, Calendar};
use drover_cluster::features::readings::meters::MeterQuery;
use drover_core::assets::{Place, Tree};
use drover_core::document::{Object, Value};
use drover_core::ids::LogTime;
use drover_core::json::{render_object, render_value};
use drover_core::query::{AssetUse, Path};
use drover_proto::engine::{
    ConsumptionContext, ConsumptionPage, ConsumptionRead, ConsumptionRow, FleetRead,
};
use tonic::Status;

use super::{Store, device_id, range, retrying};

/// The meters of one page.
const METERS_MAX: u32 = 8;

impl Store {
    pub(super) async fn consumption(
        &self,
        read: ConsumptionRead,
    ) -> Result<ConsumptionPage, Status> {
        let ConsumptionRead { devices, name, per, zone, times, with_tags, with_assets } = read;
        Path::parse(&name).map_err(|wrong| Status::invalid_argument(format!("name: {wrong}")))?;
        let times = range(times, LogTime::new);
        let calendar = BarLength::named(&per).and_then(|per| Calendar::new(per, &zone, &times));
        let calendar = calendar.map_err(|wrong| Status::invalid_argument(wrong.to_string()))?;
        let FleetRead { shard, query: devices, after } = devices.unwrap_or_default();
        let (shard, after) = (self.shard(shard)?, after.as_deref().map(device_id).transpose()?);
        let query = MeterQuery {
            devices,
            assets: AssetUse::IfNamed,
            times: calendar.times(),
            limit: METERS_MAX,
        };
        let (meters, next) = retrying(|| self.cluster.meters(shard, &query, after.clone())).await?;
        let needs_tree = with_assets && !meters.is_empty();
        let tree = if needs_tree {
            retrying(|| self.cluster.asset_tree()).await?
        } else {
            Tree::default()
        };
        let context_of = |tags: &Object, place: &Place| {
            let assets = place.assets().into_iter().map(|it| Value::Text(it.to_owned())).collect();
            let tags = if with_tags { render_object(tags) } else { String::new() };
            Some((tags, render_value(&Value::Array(assets))))
        };
        let (mut rows, mut contexts) = (Vec::new(), Vec::new());
        for meter in &meters {
            let groups = meter.groups(&tree, context_of);
            let sums =
                retrying(|| self.cluster.consumption(meter, &name, &calendar, &groups)).await?;
            if sums.values().flatten().flatten().all(|bar| bar.increase.is_none()) {
                continue;
            }
            for ((tags, assets), bars) in sums {
                for (bar, edges) in bars.iter().zip(calendar.edges().windows(2)) {
                    rows.extend(bar.map(|bar| ConsumptionRow {
                        device: meter.device.as_str().to_owned(),
                        start: edges[0].get(),
                        end: edges[1].get(),
                        increase: bar.increase,
                        resets: bar.resets,
                        is_incomplete: bar.is_incomplete,
                        context: contexts.len() as u32,
                    }));
                }
                contexts.push(ConsumptionContext { tags, assets });
            }
        }
        let next = next.map(|next| next.as_str().to_owned());
        Ok(ConsumptionPage { rows, next, appended: self.cluster.appended_here(), contexts })
    }
}
