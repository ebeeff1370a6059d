//! Chooses the next period to compute from histories: a gap with a backlog, or the past of a new asset.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Engine;
use crate::assets::binding::Fill;
use crate::assets::member::{Load, Member, Wanted};
use crate::assets::progress::overlap;
use crate::assets::running::{Outlook, Running};
use crate::definitions::AssetType;
use crate::ids::{DeviceId, LogTime, ShardId};

/// The values that one fill has in memory, and its times.
const FILL_VALUES_MAX: usize = 200_000;
const FILL_ROWS_MAX: usize = 1_000;

impl Engine {
    /// The next period to compute from histories. Assets take turns, so name the last one.
    pub fn next_fill(&self, after: Option<&DeviceId>, now: LogTime) -> Option<Fill> {
        let all = self.shards.iter().flat_map(|shard| &shard.assets);
        let mut waiting: Vec<_> = all
            .filter(|(_, it)| {
                it.past().is_some() || it.progress.as_ref().is_some_and(|it| it.refill.is_some())
            })
            .filter(|(_, it)| it.filled.is_none() && !it.is_overdue(now))
            .collect();
        waiting.sort_by_key(|(id, _)| (Some(*id) <= after, *id));
        waiting.into_iter().find_map(|(id, running)| self.fill(id, running))
    }

    fn fill(&self, id: &DeviceId, running: &Running) -> Option<Fill> {
        let (binding, progress) = (running.binding.as_ref()?, running.progress.as_ref()?);
        let AssetType { every_ms, stale_after_ms, formulas } = &binding.model;
        let slots = binding.members.iter().map(Vec::len).sum::<usize>().max(1);
        let length_ms = (FILL_VALUES_MAX / slots).clamp(1, FILL_ROWS_MAX) as u64 * every_ms;
        let (times, refill) = if let Some(gap) = progress.next_refill() {
            (gap.start..gap.end.min(gap.start.plus_ms(length_ms)), progress.refill.clone())
        } else {
            let past = running.past()?;
            (past.start.max(past.end.minus_ms(length_ms))..past.end, None)
        };
        let is_pending =
            |it: &Outlook| it.1.iter().any(|pending| overlap(pending, &times).is_some());
        let waits = self.children(binding).any(|it| it.published.as_ref().is_none_or(is_pending));
        // The past is stored only once, so it waits for the tags, which are set after the asset is created.
        let lacks_tag = refill.is_none() && binding.tags.contains(&None);
        if waits || lacks_tag || progress.digest != binding.digest {
            return None;
        }
        let mut loads = BTreeMap::new();
        for (need, members) in formulas.needs().iter().zip(&binding.members) {
            for (shard, id) in members {
                let followed = &self.shard(*shard).followed;
                // The past is stored only once, so it waits for a member that is about to be created.
                let live = followed
                    .members
                    .get(id)
                    .filter(|it| it.generation.is_some() || refill.is_some())?;
                let load = loads.entry(id).or_insert_with(|| {
                    let member = (id.clone(), Wanted::new(*stale_after_ms));
                    Load::new(member, times.clone(), &followed.outages)
                });
                load.is_by_arrival = live.has_wrong_clock();
                load.wanted.add(need, *every_ms, *stale_after_ms);
            }
        }
        let loads = loads.into_values().collect();
        let (binding, doubtful) = (Arc::clone(binding), progress.doubtful(*stale_after_ms));
        Some(Fill { asset: id.clone(), loads, binding, times, refill, doubtful })
    }

    /// Computes a fill. The next run of the asset's shard stores its results.
    pub fn finish(&mut self, fill: Fill, members: Vec<Member>) {
        let members: BTreeMap<_, _> =
            members.into_iter().map(|it| (it.load.id.clone(), it)).collect();
        let id = fill.asset.clone();
        let filled = fill.finish(&members, |shard| &self.shard(shard).followed.outages);
        let shard = ShardId::of(&id, self.count);
        if let Some(running) = self.shard_mut(shard).assets.get_mut(&id) {
            running.filled = filled;
        }
    }
}
