//! Reads the positions of the devices that match a condition.

use std::time::Duration;

use drover_core::definitions::Scope;
use drover_core::ids::DeviceId;
use drover_core::query::budget::OverBudget;
use drover_core::query::{AssetUse, Target};
use drover_core::readings::position::{Coordinates, Search};
use minicbor::{Decode, Encode};
use tokio::time::Instant;

use super::view::{Cost, Page, Read, ReadError, ShardView};
use crate::storage::positions::{self, Position};
use crate::storage::{at_length, fleet};

/// A page ends after this time, so that no map holds a thread.
const TIME_MAX: Duration = Duration::from_millis(25);

#[derive(Debug, Encode, Decode)]
pub(crate) struct ListPositions {
    #[n(0)]
    pub(crate) devices: String,
    #[n(1)]
    pub(crate) coordinates: Option<Coordinates>,
    #[n(2)]
    pub(crate) after: Option<DeviceId>,
    #[n(3)]
    pub(crate) limit: u32,
    #[n(4)]
    pub(crate) scope: Option<Scope>,
}

impl Read for ListPositions {
    type Answer = Page<Position>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let target = Target::parse_with(&self.devices, AssetUse::IfFiltered);
        let target = target.map_err(|wrong| ReadError::invalid("devices", wrong))?;
        let (after, limit) = (self.after.as_ref(), self.limit as usize);
        at_length(|| {
            let (query, scope) = (target.query(), self.scope.as_ref());
            let (found, skipped) =
                fleet::query(view.store, view.shard, query, scope, after, limit)?;
            if let Some(skipped) = skipped {
                return Err(OverBudget.at(&skipped).into());
            }
            let (search, until) = (Search(self.coordinates.as_ref()), Instant::now() + TIME_MAX);
            let mut items = Vec::new();
            for row in found.rows {
                items.extend(positions::of(view.store, view.shard, &row.device, search, scope)?);
                if Instant::now() >= until {
                    return Ok(Page { items, next: Some(row.device) });
                }
            }
            Ok(Page { items, next: found.next })
        })
    }
}
