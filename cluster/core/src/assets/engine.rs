//! All assets of the cluster, and what they need from each shard. Only the progress of assets is stored; the rest is rebuilt.

mod fills;
mod members;
mod readers;
mod runs;
mod tags;
mod tails;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::readers::Readers;
pub use self::runs::Run;
pub use self::tails::Tail;
use super::binding::Binding;
use super::member::{Identity, Member, Wanted};
use super::progress::AssetProgress;
use super::running::Running;
use crate::definitions::{Definition, Scope, Selector};
use crate::ids::{DeviceId, GenerationId, LogTime, Offset, ShardCount, ShardId, TruncationCount};
use crate::operations::KeepAsset;
use crate::outages::Outages;

/// The values of all members. Each slot has an equal share, so long texts and clocks that are ahead harm no other member.
const VALUES_BYTES_MAX: usize = 512 << 20;
/// Conditions, members and identities that are handed out at once.
const AT_ONCE: usize = 64;

#[derive(Debug)]
pub struct Engine {
    count: ShardCount,
    shards: Vec<Shard>,
    types: BTreeMap<String, Arc<Definition>>,
    /// The conditions that formulas need, by their texts.
    selectors: BTreeMap<String, Selector>,
    /// The scopes that can read assets.
    scopes: Vec<Scope>,
    /// The values of `every`.
    grids: BTreeSet<u64>,
    is_bound: bool,
    bound_at: LogTime,
    /// The share of each slot in the memory for values.
    slot_bytes: usize,
    /// At least the number of ids in all `matches`.
    matched: usize,
}

#[derive(Debug, Default)]
struct Shard {
    assets: BTreeMap<DeviceId, Running>,
    /// The number of its committed runs. `None`: its identities must be read.
    runs: Option<u64>,
    held_at: LogTime,
    wanted: BTreeMap<DeviceId, Wanted>,
    followed: Followed,
}

/// What is known of a shard's devices.
#[derive(Debug, Default)]
struct Followed {
    next: Option<Offset>,
    erased: Option<TruncationCount>,
    /// When its end was last read.
    read_at: LogTime,
    /// All that was received until then has been read.
    known: LogTime,
    outages: Outages,
    matches: BTreeMap<String, Result<BTreeSet<DeviceId>, String>>,
    members: BTreeMap<DeviceId, Member>,
    is_loaded: bool,
    readers: Readers,
    retried_at: LogTime,
}

impl Engine {
    pub fn new(count: ShardCount) -> Self {
        let shards = count.shards().map(|_| Shard::default()).collect();
        let (types, selectors, grids, bound_at) = Default::default();
        let (slot_bytes, matched) = (VALUES_BYTES_MAX, 0);
        Self {
            count,
            shards,
            types,
            selectors,
            scopes: Vec::new(),
            grids,
            is_bound: false,
            bound_at,
            slot_bytes,
            matched,
        }
    }

    fn shard(&self, shard: ShardId) -> &Shard {
        &self.shards[shard.number() as usize]
    }

    fn shard_mut(&mut self, shard: ShardId) -> &mut Shard {
        &mut self.shards[shard.number() as usize]
    }

    /// Takes all assets and all device types.
    pub fn define(&mut self, assets: Vec<Arc<Definition>>, types: Vec<Arc<Definition>>) {
        self.types = types.into_iter().map(|it| (it.name.clone(), it)).collect();
        let mut former: Vec<_> =
            self.shards.iter_mut().map(|it| std::mem::take(&mut it.assets)).collect();
        for definition in assets {
            let Ok(id) = definition.name.parse::<DeviceId>() else { continue };
            let kind = definition.asset().and_then(|it| self.types.get(it.kind.as_ref()?));
            let model = kind.and_then(|it| it.device_type()?.asset.clone());
            let model = model.filter(|it| it.formulas.names().next().is_some());
            let place = ShardId::of(&id, self.count).number() as usize;
            let is_same = |it: &Running| it.definition.etag == definition.etag && it.model == model;
            let running = former[place].remove(&id).filter(is_same).unwrap_or_else(|| {
                (self.shards[place].runs, self.is_bound) = (None, false);
                Running::new(definition, model)
            });
            self.shards[place].assets.insert(id, running);
        }
        for (shard, _) in self.shards.iter_mut().zip(former).filter(|(_, gone)| !gone.is_empty()) {
            (shard.runs, self.is_bound) = (None, false);
        }
    }

    /// The assets of a shard, if their identities must be read.
    pub fn unregistered(&self, shard: ShardId) -> Option<Vec<DeviceId>> {
        let shard = self.shard(shard);
        shard.runs.is_none().then(|| shard.assets.keys().cloned().collect())
    }

    /// Takes the identities of a shard's assets, also of deleted ones. Returns the changes that they need; after those, read again.
    pub fn register(
        &mut self,
        shard: ShardId,
        runs: u64,
        mut found: BTreeMap<DeviceId, Option<Identity>>,
        (now, generation): (LogTime, GenerationId),
    ) -> Vec<(DeviceId, KeepAsset)> {
        let (shard, mut changes, mut is_whole) = (self.shard_mut(shard), Vec::new(), true);
        for (id, running) in &mut shard.assets {
            let Some(identity) = found.remove(id) else {
                is_whole = false;
                continue;
            };
            running.is_taken = identity.as_ref().is_some_and(|it| it.progress.is_none());
            running.progress = identity.and_then(|it| it.progress).map(|it| *it);
            let origin = running.definition.origin;
            let kind = running.definition.asset().and_then(|it| it.kind.clone());
            if running.progress.take_if(|it| it.origin != origin).is_some() {
                changes.push((id.clone(), KeepAsset::Remove));
            } else if !running.is_taken
                && running.progress.as_ref().is_none_or(|it| it.kind != kind)
            {
                let new =
                    AssetProgress { origin, kind, times: now..now, ..AssetProgress::default() };
                changes.push((id.clone(), KeepAsset::Register(generation, Box::new(new))));
            }
        }
        found.retain(|_, it| it.as_ref().is_some_and(|it| it.progress.is_some()));
        changes.extend(found.into_keys().map(|id| (id, KeepAsset::Remove)));
        changes.truncate(AT_ONCE);
        shard.runs = (is_whole && changes.is_empty()).then_some(runs);
        changes
    }

    /// The outcome of a run is unknown, so the identities must be read again.
    pub fn doubt(&mut self, shard: ShardId) {
        self.shard_mut(shard).runs = None;
    }

    /// The members of an asset that are assets with formulas.
    fn children<'a>(&'a self, binding: &'a Binding) -> impl Iterator<Item = &'a Running> {
        let members = binding.members.iter().flatten();
        let assets = members.filter_map(|(shard, id)| self.shard(*shard).assets.get(id));
        assets.filter(|it| it.model.is_some() && !it.is_taken)
    }
}
