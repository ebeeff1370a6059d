//! The state that the runners of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::definitions::{Definition, Geofences, Kind, Rule};
use drover_core::ids::{Etag, ShardCount, ShardId};
use drover_core::query::holds::HoldsByType;
use drover_core::stream::RulesProgress;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::apply::definitions::Definitions;
use crate::consumers::twins::Twins;
use crate::storage::at_length;

/// Memory for the excerpts of twins in all shards of a node. Further twins are read for each message.
const EXCERPTS_BYTES_MAX: usize = 16 << 20;
/// An excerpt's place in a map that is half full.
const EXCERPT_PLACE_BYTES: usize = 192;

/// The rules of the cluster, as a runner uses them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    /// They are bound to the geofences. A rule whose scope no user and no policy has is left out, as if it were deleted.
    pub(super) definitions: Vec<Arc<Definition>>,
    /// The etags of the stored rules and geofences. Binding copies rules, so it is only repeated after a change.
    pub(super) stored: Vec<Etag>,
    /// All definitions as they are now, for the scopes that can read a shared rule.
    pub(super) all: Option<Definitions>,
    /// How long the readings of device types hold.
    pub(super) types: Arc<HoldsByType>,
    /// No rule may send commands or change twins.
    pub(super) is_halted: bool,
    /// Finds the shards of targets. `None`: the cluster is not formed, so it has no rules.
    pub(super) shards: Option<ShardCount>,
    /// The runners of all shards share them.
    pub(super) twins: Arc<Twins>,
    pub(super) turns: Turns,
    pub(super) excerpt_room: ExcerptRoom,
    /// The position up to which a shard's runner has decided nothing since its last run. Any later run makes it void.
    pub(super) noted: Arc<Mutex<BTreeMap<ShardId, RulesProgress>>>,
}

/// Limits the runners of a node that work at length. A thread for each shard would starve the devices, and even Raft.
#[derive(Debug, Clone)]
pub(super) struct Turns {
    all: Arc<Semaphore>,
    scans: Arc<Semaphore>,
}

impl Default for Turns {
    /// One for each core, and at least two, so that one slow shard does not stop the others.
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        let turns = cores.max(2);
        Self { all: Arc::new(Semaphore::new(turns)), scans: Arc::new(Semaphore::new(turns / 2)) }
    }
}

impl Turns {
    pub(super) async fn take<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.all.acquire().await;
        at_length(work)
    }

    /// Scans of all devices get only half of the turns.
    pub(super) async fn take_for_scan<T>(&self, work: impl FnOnce() -> T) -> T {
        let _scan = self.scans.acquire().await;
        self.take(work).await
    }
}

/// The unused part of [`EXCERPTS_BYTES_MAX`].
#[derive(Debug, Clone)]
pub(super) struct ExcerptRoom(Arc<Semaphore>);

impl Default for ExcerptRoom {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(EXCERPTS_BYTES_MAX)))
    }
}

impl ExcerptRoom {
    pub(super) fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(EXCERPT_PLACE_BYTES + bytes).ok()?;
        Arc::clone(&self.0).try_acquire_many_owned(bytes).ok()
    }
}

impl Rules {
    pub(crate) fn update(&mut self, definitions: &Definitions) {
        // A geofence is older than its rules, so it is read after them.
        let (rules, _) = definitions.rules_and_orphans();
        let geofences = definitions.all_of(Kind::Geofence);
        let stored: Vec<_> = rules.iter().chain(&geofences).map(|it| it.etag).collect();
        if stored != self.stored {
            let geofences = Geofences::new(&geofences);
            self.definitions = rules.into_iter().map(|rule| geofences.bind(rule)).collect();
            self.stored = stored;
        }
        self.all = Some(definitions.clone());
        self.types = Arc::new(HoldsByType::new(&definitions.all_of(Kind::DeviceType)));
        self.is_halted = !definitions.all_of(Kind::Halt).is_empty();
    }

    /// Whether any rule is on.
    pub(crate) fn any(&self) -> bool {
        let rules = self.definitions.iter().filter_map(|definition| definition.rule());
        rules.into_iter().any(|rule| rule.is_enabled)
    }

    /// Tells whether a runner has these rules, apart from those of scopes.
    pub(crate) fn versions(&self) -> (Vec<Etag>, bool, Arc<HoldsByType>) {
        (self.etags(|it| it.owner().is_none()), self.is_halted, Arc::clone(&self.types))
    }

    /// The rules for which a replay reads nothing before the checkpoint. Those of scopes never look back, because all others would wait (P6).
    pub(super) fn without_look_back(&self, saved: &[Etag]) -> Vec<Etag> {
        self.etags(|it| it.owner().is_some() || saved.contains(&it.etag))
    }

    /// The rules that lack no item from before a replay. `None`: all.
    pub(super) fn informed(&self, saved: &[Etag]) -> Option<Vec<Etag>> {
        let informed = self.etags(|it| {
            let mut conditions =
                it.rule().into_iter().flat_map(Rule::versions).flat_map(|it| it.0.conditions());
            it.owner().is_none()
                || saved.contains(&it.etag)
                || conditions.all(|it| it.reach_ms() == 0)
        });
        (informed.len() < self.definitions.len()).then_some(informed)
    }

    fn etags(&self, is_wanted: impl Fn(&Definition) -> bool) -> Vec<Etag> {
        self.definitions.iter().filter(|it| is_wanted(it)).map(|it| it.etag).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runners_of_a_node_share_the_room_for_excerpts() {
        let (one, half) = (Rules::default(), EXCERPTS_BYTES_MAX / 2);
        let other = one.clone();
        let taken = one.excerpt_room.take(half).expect("room");
        assert!(other.excerpt_room.take(half).is_none());
        drop(taken);
        assert!(other.excerpt_room.take(half).is_some());
    }
}
