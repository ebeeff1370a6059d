//! Keeps the members of a shard current: first from their recent histories, then from the end of its stream.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use super::{AT_ONCE, Engine, Followed, Shard};
use crate::assets::member::{Identity, Load, MARGIN_MS, Member};
use crate::assets::progress::DELAY_MS;
use crate::assets::running::Running;
use crate::definitions::{DeviceType, Scope, Selector};
use crate::encoding::Input;
use crate::ids::{DeviceId, LogTime, Offset, ShardId, TruncationCount};
use crate::message::{Source, StoredMessage};
use crate::outages::Outages;
use crate::readings::clock::LATE_MS;
use crate::readings::samples::Sample;

/// A condition with a problem is asked again this often.
const RETRY_MS: u64 = 60_000;
/// A shard that was not read for this long is loaded again, and not caught up.
const UNREAD_MS_MAX: u64 = 10 * 60_000;

/// The news of a shard.
#[derive(Debug, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct Tail {
    /// Those of the members.
    #[n(0)]
    pub messages: Vec<StoredMessage>,
    /// The identities that were created, deleted or retagged, as they are now.
    #[n(1)]
    pub touched: BTreeMap<DeviceId, Option<Identity>>,
    #[n(2)]
    pub next: Offset,
    /// No later item was received before this time.
    #[n(3)]
    pub at: LogTime,
    #[n(4)]
    pub has_more: bool,
    /// Items were removed before they were read.
    #[n(5)]
    pub has_hole: bool,
    #[n(6)]
    pub erased: Option<TruncationCount>,
    #[n(7)]
    pub outages: Outages,
}

impl Followed {
    /// Forgets the conditions with a problem and the members without values, so that they are read again.
    /// Returns whether a condition is among them.
    fn retry(&mut self, now: LogTime) -> bool {
        if now.since_ms(self.retried_at) < RETRY_MS {
            return false;
        }
        let (matches, members) = (self.matches.len(), self.members.len());
        self.matches.retain(|_, found| found.is_ok());
        self.members.retain(|_, it| it.dropped.is_none_or(|at| now.since_ms(at) < UNREAD_MS_MAX));
        self.is_loaded &= self.members.len() == members;
        self.retried_at = now;
        self.matches.len() < matches
    }
}

impl Engine {
    /// Members of a shard whose recent history must be read.
    pub fn unloaded(&mut self, shard: ShardId, now: LogTime) -> Vec<Load> {
        let Shard { wanted, followed, .. } = self.shard_mut(shard);
        if followed.next.is_none() || followed.is_loaded {
            return Vec::new();
        }
        let times = now.minus_ms(LATE_MS)..LogTime::new(u64::MAX);
        let open =
            wanted.iter().filter(|(id, _)| !followed.members.contains_key(*id)).take(AT_ONCE);
        let mut loads: Vec<_> = open
            .map(|(id, it)| Load::new((id.clone(), it.clone()), times.clone(), &followed.outages))
            .collect();
        for load in &mut loads {
            load.follow(now);
        }
        followed.is_loaded = loads.is_empty();
        loads
    }

    pub fn add(&mut self, shard: ShardId, mut member: Member) {
        let Shard { wanted, followed, .. } = &mut self.shards[shard.number() as usize];
        member.limit(self.slot_bytes, followed.read_at);
        if wanted.get(&member.load.id) == Some(&member.load.wanted) {
            followed.members.insert(member.load.id.clone(), member);
        }
    }

    /// If a shard must be read: from where, for which members, and whether conditions, scopes or tags need the changes of other devices.
    pub fn unread(
        &mut self,
        shard: ShardId,
        now: LogTime,
    ) -> Option<(Option<Offset>, BTreeSet<DeviceId>, bool)> {
        let horizon = now.minus_ms(DELAY_MS).get();
        let due = self.grids.iter().map(|every_ms| horizon / every_ms * every_ms).max();
        let has_selectors = !self.selectors.is_empty()
            || !self.scopes.is_empty()
            || self.shard(shard).assets.values().any(Running::reads_tags);
        let Shard { assets, wanted, followed, .. } = &mut self.shards[shard.number() as usize];
        let is_needed = has_selectors || !wanted.is_empty();
        let is_outdated = followed.known > now || now.since_ms(followed.read_at) > UNREAD_MS_MAX;
        if followed.next.is_some() && (is_outdated || !is_needed) {
            (*followed, self.is_bound) = (Followed::default(), false);
        }
        let has_news = || {
            assets.iter().any(|(id, it)| wanted.contains_key(id) && it.published != it.outlook())
        };
        let is_due = is_needed && (Some(followed.known.get()) < due || has_news());
        is_due.then(|| (followed.next, followed.members.keys().cloned().collect(), has_selectors))
    }

    /// Takes the news of a shard. Its last run must have ended before they were read.
    pub fn take(
        &mut self,
        shard: ShardId,
        tail: Tail,
        now: LogTime,
        parse: fn(&StoredMessage) -> Vec<Sample>,
    ) {
        let Shard { assets, followed, runs, .. } = &mut self.shards[shard.number() as usize];
        if tail.has_hole || tail.erased != followed.erased {
            (*followed, self.is_bound) = (Followed::default(), false);
        }
        self.is_bound &= !followed.retry(now);
        if followed.next.is_none() {
            // Changes before this tail are unknown.
            for running in assets.values_mut() {
                running.tags = None;
            }
        }
        if !tail.touched.is_empty() {
            let is_touched = |id: &DeviceId| tail.touched.contains_key(id);
            followed
                .readers
                .retain(|id| !is_touched(id) && !Scope::above(id).iter().any(is_touched));
        }
        for (id, identity) in &tail.touched {
            if let Some(running) = assets.get_mut(id) {
                self.is_bound &= !running.retag(identity.as_ref());
            }
            let kind = identity.as_ref().map_or("", |it| DeviceType::named_in(&it.tags));
            let start = identity.as_ref().map(|it| it.start).unwrap_or_default();
            let new = (identity.as_ref().map(|it| it.generation), start, kind);
            let is_stale =
                |it: &Member| (it.generation, it.history_cutoff, it.kind.as_str()) != new;
            if followed.members.get(id).is_some_and(is_stale) {
                followed.members.remove(id);
                followed.is_loaded = false;
            }
            let device = identity.as_ref().filter(|it| it.progress.is_none());
            let (row, count) =
                (device.map(|it| Selector::row(id, &it.tags)), followed.matches.len());
            followed.matches.retain(|text, found| {
                let both = self.selectors.get(text).zip(row.as_ref());
                let is_match = both.is_some_and(|(selector, row)| selector.matches(row));
                found.as_ref().is_ok_and(|ids| ids.contains(id) == is_match)
            });
            self.is_bound &= followed.matches.len() == count;
        }
        for stored in &tail.messages {
            let member = followed.members.get_mut(&stored.device);
            if let Some(member) =
                member.filter(|it| it.next <= stored.offset && it.dropped.is_none())
            {
                let samples = parse(stored);
                // That is a correction, which may have deleted values that the member has.
                if stored.source == Source::Imports && samples.is_empty() {
                    followed.members.remove(&stored.device);
                    followed.is_loaded = false;
                    continue;
                }
                member.load.follow(now);
                let kind = self.types.get(&member.kind).and_then(|it| it.device_type());
                member.take(stored, &samples, kind);
                member.limit(self.slot_bytes, now);
            }
        }
        followed.known = tail.at.minus_ms(MARGIN_MS).min(now.minus_ms(DELAY_MS));
        (followed.next, followed.erased, followed.outages) =
            (Some(tail.next), tail.erased, tail.outages);
        if !tail.has_more {
            followed.read_at = now;
            for running in assets.values_mut().filter(|_| runs.is_some()) {
                running.published = running.outlook();
            }
        }
    }
}
