//! Stops an asset while a scope covers it but not one of its members. That scope would read the member through the asset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{AT_ONCE, Engine, Shard};
use crate::assets::binding::{Binding, Inputs};
use crate::assets::member::Identity;
use crate::definitions::{Scope, TagsAbove};
use crate::ids::{DeviceId, ShardId};

/// The scopes that cover the assets and the members of one shard.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// For each identity, the places of its scopes in the list of the engine.
    known: BTreeMap<DeviceId, Vec<usize>>,
    /// Whether it has all assets and members of the shard.
    pub(super) is_whole: bool,
}

impl Readers {
    /// Forgets all other identities. The missing ones are then looked up.
    pub(super) fn retain(&mut self, keeps: impl Fn(&DeviceId) -> bool) {
        self.known.retain(|id, _| keeps(id));
        self.is_whole = false;
    }

    fn of(&self, id: &DeviceId) -> &[usize] {
        self.known.get(id).map(Vec::as_slice).unwrap_or_default()
    }
}

impl Engine {
    /// Takes all scopes that are in use.
    pub fn set_scopes(&mut self, scopes: Vec<Scope>) {
        if scopes != self.scopes {
            self.scopes = scopes;
            for shard in &mut self.shards {
                shard.followed.readers = Readers::default();
            }
        }
    }

    /// Identities of a shard whose scopes are unknown, together with the identities whose tags they inherit.
    pub fn unknown_readers(&mut self, shard: ShardId) -> Vec<DeviceId> {
        let Shard { assets, wanted, followed, .. } = &mut self.shards[shard.number() as usize];
        if self.scopes.is_empty() || followed.next.is_none() || followed.readers.is_whole {
            return Vec::new();
        }
        let mut ids = BTreeSet::new();
        let all = assets.keys().chain(wanted.keys());
        for id in all.filter(|id| !followed.readers.known.contains_key(*id)).take(AT_ONCE) {
            ids.insert(id.clone());
            ids.extend(Scope::above(id));
        }
        followed.readers.is_whole = ids.is_empty();
        ids.into_iter().collect()
    }

    /// Takes the identities that [`Self::unknown_readers`] has named.
    pub fn add_readers(&mut self, shard: ShardId, found: BTreeMap<DeviceId, Option<Identity>>) {
        let ids: Vec<DeviceId> = found.keys().cloned().collect();
        let tags: TagsAbove =
            found.into_iter().filter_map(|(id, it)| Some((id, Arc::new(it?.tags)))).collect();
        for id in ids {
            let covers = |place: &usize| {
                tags.get(&id).is_some_and(|own| self.scopes[*place].covers_with(&id, own, &tags))
            };
            let places: Vec<usize> = (0..self.scopes.len()).filter(covers).collect();
            self.shard_mut(shard).followed.readers.known.insert(id, places);
        }
    }

    /// The problem of an asset in the shard `home`, if a scope covers it but not one of its members.
    pub(super) fn leak(
        &self,
        (home, asset): (&Shard, &DeviceId),
        binding: &Binding,
        inputs: &Inputs<'_>,
    ) -> Option<String> {
        home.followed.readers.of(asset).iter().find_map(|place| {
            let members = binding.members.iter().flatten().zip(inputs.iter().flatten());
            let mut existing = members.filter(|(_, (member, _))| member.generation.is_some());
            let ((_, id), _) = existing.find(|((shard, id), _)| {
                !self.shard(*shard).followed.readers.of(id).contains(place)
            })?;
            let scope = self.scopes[*place].text();
            Some(format!(
                "the scope {scope} covers it, but not its member {id}: remove that member, or change the tags of one of them"
            ))
        })
    }
}
