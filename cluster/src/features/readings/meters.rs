//! Finds the meters of a consumption, also deleted ones, and the assets as they were.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use drover_core::assets::{AssetVersion, Tree};
use drover_core::audit::Former;
use drover_core::definitions::{Content, Kind, Scope, Spec};
use drover_core::ids::{DeviceId, GenerationId, LogTime, ShardId};
use drover_core::query::{AssetUse, Target};
use drover_core::readings::meter::{Life, Meter, Selection};
use drover_core::replacement::REPLACED_BY;
use minicbor::{Decode, Encode};
use tokio::time::Instant;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::{Cost, Page, Read, ReadError, ShardView};
use crate::storage::at_length;
use crate::storage::records::{audit, fleet, state, tag_history};
use crate::storage::series::stream;

/// The present devices that one page considers.
const CANDIDATES_MAX: usize = 256;
/// A page ends after this time, so that it holds no thread.
const TIME_MAX: Duration = Duration::from_millis(25);

/// The devices that match a condition at some time of a period.
#[derive(Debug, Clone, Encode, Decode)]
pub struct MeterQuery {
    #[n(0)]
    pub devices: String,
    #[n(1)]
    pub assets: AssetUse,
    #[n(2)]
    pub times: Range<LogTime>,
    /// A page ends with the id at which it has this many.
    #[n(3)]
    pub limit: u32,
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct ListMeters {
    #[n(0)]
    query: MeterQuery,
    #[n(1)]
    scope: Option<Scope>,
    #[n(2)]
    after: Option<DeviceId>,
}

impl Read for ListMeters {
    type Answer = Page<Meter>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let MeterQuery { devices, assets, times, limit } = &self.query;
        let parse = |text: &str| {
            Target::parse_with(text, *assets).map_err(|wrong| ReadError::invalid("devices", wrong))
        };
        let target = parse(devices)?;
        // A replacement has changed these, and before feature level 3 it has left no history.
        let is_affected = ["status", REPLACED_BY].iter().any(|name| devices.contains(name));
        let wider = is_affected.then(|| format!("({devices}) OR IS_DEFINED(tags.{REPLACED_BY})"));
        let today = wider.and_then(|it| parse(&it).ok()).unwrap_or_else(|| target.clone());
        let (query, scope, after) = (target.query(), self.scope.as_ref(), self.after.as_ref());
        let models = view.shared.groups.definitions().models();
        let selection = Selection { query, scope, times, models: &models };
        at_length(|| {
            // The candidates match today, or have had other tags since the start of the period.
            let (found, skipped) =
                fleet::query(view.store, view.shard, today.query(), None, after, CANDIDATES_MAX)?;
            let after = after.map(|id| (id, GenerationId::new(u64::MAX)));
            let histories = tag_history::page(view.store, view.shard, after)?;
            let next =
                found.next.into_iter().chain(histories.last().map(|it| it.device.clone())).min();
            let changed = histories
                .into_iter()
                .filter(|it| it.moves().iter().any(|moment| moment.at >= times.start));
            let mut ids: BTreeSet<_> = changed.map(|it| it.device).collect();
            for id in found.rows.into_iter().map(|it| it.device).chain(skipped) {
                // A child may have left the scope with its gateway.
                let asked = scope.filter(|_| !id.is_child());
                if asked
                    .map_or(Ok(true), |it| state::is_covered(view.store, view.shard, it, &id))?
                {
                    ids.insert(id);
                }
            }
            ids.retain(|id| {
                !id.is_module() && !id.is_client() && next.as_ref().is_none_or(|next| id <= next)
            });
            let (mut items, until) = (Vec::new(), Instant::now() + TIME_MAX);
            for id in ids {
                let mut own = lives(view, &id)?;
                if query.selects_by_activity()
                    && let Some(Life { device, .. }) = own.last_mut()
                {
                    stream::add_activity(view.store, view.shard, device)?;
                }
                let gateway = id.gateway().filter(|_| scope.is_some());
                let gateways = gateway.map(|it| lives(view, &it)).transpose()?.unwrap_or_default();
                items.extend(selection.meters(&own, &gateways).map_err(|over| over.at(&id))?);
                if items.len() >= *limit as usize || Instant::now() >= until {
                    return Ok(Page { items, next: Some(id) });
                }
            }
            Ok(Page { items, next })
        })
    }
}

/// The devices that have had an id, the oldest first.
pub(super) fn lives(view: &ShardView<'_>, id: &DeviceId) -> Result<Vec<Life>, ReadError> {
    let twin = state::twin(view.store, view.shard, id)?;
    let present = state::device(view.store, view.shard, id)?.zip(twin);
    let mut former = tag_history::of_id(view.store, view.shard, id)?;
    former.retain(|it| present.as_ref().is_none_or(|(own, _)| own.generation != it.generation));
    former.sort_by_key(|it| it.deleted.as_ref().map(|last| last.at));
    let mut all: Vec<_> = former.into_iter().filter_map(Life::deleted).collect();
    if let Some((device, twin)) = present {
        all.push(Life { history: tag_history::of(view.store, view.shard, &device)?, device, twin });
    }
    Ok(all)
}

/// The earlier versions of assets after a name and a number, each with its number and its end. Empty: there are no more.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct ListFormerAssets(#[n(0)] (String, u64));

impl Read for ListFormerAssets {
    type Answer = Vec<(Former, u64, LogTime)>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let (name, number) = &self.0;
        let all = at_length(|| {
            audit::versions_after(view.store, view.shard, Kind::Asset, name, *number)
        })?;
        Ok(all
            .into_iter()
            .map(|it| (it.former, it.ended.place.number, it.ended.place.time))
            .collect())
    }
}

impl Cluster {
    /// The next meters of a shard, and the id after which more may follow. A scope gets the times in which it covered them.
    pub async fn meters(
        &self,
        shard: ShardId,
        query: &MeterQuery,
        mut after: Option<DeviceId>,
    ) -> Result<(Vec<Meter>, Option<DeviceId>), Error> {
        loop {
            let read = ListMeters { query: query.clone(), scope: self.scope().cloned(), after };
            let Page { items, next } = self.read_unscoped(shard, read).await?;
            if !items.is_empty() || next.is_none() {
                // The end of the page may be a device outside the scope.
                let next = next.and(items.last().map(|it| it.device.clone()));
                return Ok((items, next));
            }
            after = next;
        }
    }

    /// A scope gets only the assets that it covers today.
    pub async fn asset_tree(&self) -> Result<Tree, Error> {
        let mut all = Vec::<AssetVersion>::new();
        for it in self.applied()?.all_of(Kind::Asset) {
            all.extend(
                it.name
                    .parse::<DeviceId>()
                    .ok()
                    .map(|name| (name, it.changed, it.asset().cloned())),
            );
        }
        let (unscoped, mut after) = (self.unscoped(), Some((String::new(), 0)));
        unscoped.relay_audit().await?;
        while let Some(start) = after.take() {
            for (former, number, end) in
                self.read_unscoped(ShardId::FIRST, ListFormerAssets(start)).await?
            {
                if let Ok(name) = former.name.parse::<DeviceId>()
                    && let Ok(content) = Content::read(Kind::Asset, former.document)
                    && let Spec::Asset(asset) = content.spec()
                {
                    all.push((name.clone(), former.written, Some(asset.clone())));
                    all.extend(former.was_deleted.then_some((name, end, None)));
                }
                after = Some((former.name, number));
            }
        }
        if let Some(scope) = self.scope() {
            let covered = self.covered(scope, all.iter().map(|it| it.0.clone()).collect()).await?;
            all.retain(|it| covered.contains_key(&it.0));
        }
        Ok(at_length(|| Tree::new(all)))
    }
}
