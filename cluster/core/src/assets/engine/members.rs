//! Finds the members of all assets, within the limits of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{AT_ONCE, Engine, Followed, VALUES_BYTES_MAX};
use crate::assets::binding::Binding;
use crate::assets::member::{SLOT_EVERY_MS, Wanted};
use crate::assets::progress::QUIET_MS;
use crate::definitions::{ASSET_MEMBERS_MAX, Asset, AssetType, Selector};
use crate::ids::{DeviceId, LogTime, ShardId};

/// The readings of members that all assets together may read. Each has a value in memory for each tick of the last minute.
const SLOTS_MAX: usize = 500_000;
/// The devices that all conditions together may match.
const MATCHES_MAX: usize = 2 * SLOTS_MAX;

/// The members of each need of an asset's formulas.
type Needed = Vec<Vec<(ShardId, DeviceId)>>;

impl Engine {
    /// Binding costs time for each member, so it runs at most once a second.
    pub fn must_bind(&self, now: LogTime) -> bool {
        !self.is_bound && now.get().abs_diff(self.bound_at.get()) >= 1_000
    }

    /// Finds the members of all assets, and what is wanted of each.
    pub fn bind(&mut self, now: LogTime) {
        (self.is_bound, self.bound_at, self.grids) = (true, now, [QUIET_MS].into());
        let mut wanted = vec![BTreeMap::<DeviceId, Wanted>::new(); self.shards.len()];
        let (mut selectors, mut bindings, mut slots) = (BTreeMap::new(), Vec::new(), 0);
        for running in self.shards.iter().flat_map(|shard| shard.assets.values()) {
            let Some((asset, model)) = running.definition.asset().zip(running.model.as_ref())
            else {
                continue;
            };
            let (needs, stale_ms) = (model.formulas.needs(), model.stale_after_ms);
            let own = || needs.iter().filter_map(|it| asset.inputs.get(&it.input)?.selector());
            selectors.extend(own().map(|it| (it.text().to_owned(), it.clone())));
            let members = self.members(asset, model, SLOTS_MAX - slots);
            let both = members.zip(running.known_tags());
            let binding =
                both.map(|(it, tags)| Arc::new(Binding::new(model.clone(), it, tags.to_vec())));
            for (need, members) in needs.iter().zip(binding.iter().flat_map(|it| &it.members)) {
                slots += members.len() * slots_per_reading(model);
                for (shard, id) in members {
                    let entry = wanted[shard.number() as usize].entry(id.clone());
                    entry.or_insert_with(|| Wanted::new(stale_ms)).add(
                        need,
                        model.every_ms,
                        stale_ms,
                    );
                }
            }
            self.grids.insert(model.every_ms);
            bindings.push((binding, own().next().is_some()));
        }
        let is_whole = bindings.iter().all(|(binding, _)| binding.is_some());
        let all = self.shards.iter_mut().flat_map(|shard| shard.assets.values_mut());
        for (running, bound) in all.filter(|it| it.model.is_some()).zip(bindings) {
            (running.binding, running.has_selector) = bound;
        }
        let weight: usize = wanted.iter().flat_map(BTreeMap::values).map(Wanted::slots).sum();
        (self.slot_bytes, self.matched) = (VALUES_BYTES_MAX / weight.max(1), 0);
        for (shard, wanted) in self.shards.iter_mut().zip(wanted) {
            let Followed { matches, members, is_loaded, readers, .. } = &mut shard.followed;
            readers.retain(|id| wanted.contains_key(id) || shard.assets.contains_key(id));
            matches.retain(|text, _| selectors.contains_key(text));
            members.retain(|id, it| wanted.get(id).map_or(!is_whole, |new| *new == it.load.wanted));
            self.matched += matches.values().flatten().map(BTreeSet::len).sum::<usize>();
            for member in members.values_mut() {
                member.limit(self.slot_bytes, now);
            }
            (*is_loaded, shard.wanted) = (false, wanted);
        }
        self.selectors = selectors;
    }

    /// The members of each need, or the problem with them. `None`: a shard has not answered a condition yet.
    fn members(
        &self,
        asset: &Asset,
        model: &AssetType,
        room: usize,
    ) -> Option<Result<Needed, String>> {
        let mut all: Needed = Vec::new();
        for need in model.formulas.needs() {
            let input = asset.inputs.get(&need.input)?;
            let mut ids: BTreeSet<&DeviceId> = input.ids().collect();
            if let Some(selector) = input.selector() {
                for shard in &self.shards {
                    match shard.followed.matches.get(selector.text())? {
                        Ok(found) => ids.extend(found),
                        Err(problem) => return Some(Err(format!("{}: {problem}", need.input))),
                    }
                }
            }
            if let Some(problem) = need.ambiguity(ids.len()) {
                return Some(Err(problem));
            }
            all.push(ids.into_iter().map(|id| (ShardId::of(id, self.count), id.clone())).collect());
        }
        Some(if all.iter().flatten().collect::<BTreeSet<_>>().len() > ASSET_MEMBERS_MAX {
            Err(too_many_members())
        } else if all.iter().map(Vec::len).sum::<usize>() * slots_per_reading(model) > room {
            Err(format!(
                "all assets together may read {SLOTS_MAX} readings of members, and fewer if every is below 10s"
            ))
        } else {
            Ok(all)
        })
    }

    /// Conditions that a shard must answer.
    pub fn unresolved(&self, shard: ShardId) -> Vec<Selector> {
        let Followed { next, matches, .. } = &self.shard(shard).followed;
        if next.is_none() || matches.len() == self.selectors.len() {
            return Vec::new();
        }
        let open = self.selectors.values().filter(|it| !matches.contains_key(it.text()));
        open.take(AT_ONCE).cloned().collect()
    }

    pub fn resolve(
        &mut self,
        shard: ShardId,
        text: &str,
        mut found: Result<BTreeSet<DeviceId>, String>,
    ) {
        if !self.selectors.contains_key(text) {
            return;
        }
        let new = found.as_ref().map_or(0, BTreeSet::len);
        let others = self.shards.iter().filter_map(|it| it.followed.matches.get(text));
        let known: usize = others.flatten().map(BTreeSet::len).sum();
        if known + new > ASSET_MEMBERS_MAX {
            found = Err(too_many_members());
            for other in self.shards.iter_mut().filter_map(|it| it.followed.matches.get_mut(text)) {
                other.clone_from(&found);
            }
            self.matched = self.matched.saturating_sub(known);
        } else if new > 0 && self.matched + new > MATCHES_MAX {
            found = Err(format!("all conditions together may match {MATCHES_MAX} devices"));
        } else {
            self.matched += new;
        }
        self.shard_mut(shard).followed.matches.insert(text.to_owned(), found);
        self.is_bound = false;
    }
}

fn too_many_members() -> String {
    format!("it has more than {ASSET_MEMBERS_MAX} members: narrow its conditions")
}

fn slots_per_reading(model: &AssetType) -> usize {
    SLOT_EVERY_MS.div_ceil(model.every_ms) as usize
}
