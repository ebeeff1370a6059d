//! The tags of an asset that its formulas read. They are looked up once, and then follow the stream of the asset's shard.

use std::collections::BTreeMap;

use super::{AT_ONCE, Engine, Shard};
use crate::assets::member::Identity;
use crate::assets::running::Running;
use crate::document::Object;
use crate::ids::{DeviceId, ShardId};
use crate::query::formula::TagValues;

impl Running {
    pub(super) fn reads_tags(&self) -> bool {
        self.model.as_ref().is_some_and(|model| !model.formulas.tags().is_empty())
    }

    /// `None`: they are not looked up yet.
    pub(super) fn known_tags(&self) -> Option<&TagValues> {
        if self.reads_tags() { self.tags.as_deref() } else { Some(&[]) }
    }

    /// Takes its present identity. Returns whether it must be bound again.
    pub(super) fn retag(&mut self, identity: Option<&Identity>) -> bool {
        let Some(model) = self.model.as_ref().filter(|_| self.reads_tags()) else { return false };
        let none = Object::new();
        let tags = Some(model.formulas.tags_in(identity.map_or(&none, |it| &it.tags)));
        let is_new = self.tags != tags;
        self.tags = tags;
        is_new
    }
}

impl Engine {
    /// Assets of a shard whose tags must be looked up. The stream is followed first, so that no change is lost in between.
    pub fn unknown_tags(&self, shard: ShardId) -> Vec<DeviceId> {
        let Shard { assets, runs, followed, .. } = self.shard(shard);
        if runs.is_none() || followed.next.is_none() {
            return Vec::new();
        }
        let unknown = assets.iter().filter(|(_, it)| it.known_tags().is_none());
        unknown.map(|(id, _)| id.clone()).take(AT_ONCE).collect()
    }

    /// Takes the identities that [`Self::unknown_tags`] has named, unless an asset was defined meanwhile.
    pub fn add_tags(&mut self, shard: ShardId, found: BTreeMap<DeviceId, Option<Identity>>) {
        let Shard { assets, runs, .. } = &mut self.shards[shard.number() as usize];
        for (id, identity) in found {
            if let Some(running) = assets.get_mut(&id).filter(|_| runs.is_some()) {
                self.is_bound &= !running.retag(identity.as_ref());
            }
        }
    }
}
