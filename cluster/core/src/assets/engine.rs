//! All assets of the cluster, and what they need from each shard. Only the progress of assets is stored; the rest is rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::binding::{Binding, Fill, Filled, Inputs, Step};
use super::member::{Identity, Load, MARGIN_MS, Member, SLOT_EVERY_MS, Wanted};
use super::progress::{AssetProgress, DELAY_MS, OVERDUE_MS, QUIET_MS, overlap, tick};
use crate::definitions::{ASSET_MEMBERS_MAX, Asset, AssetType, Definition, DeviceType, Selector};
use crate::encoding::Input;
use crate::ids::{
    CutCount, DeviceId, FamilyHash, GenerationId, LogTime, Offset, ShardCount, ShardId,
};
use crate::message::StoredMessage;
use crate::operations::KeepAsset;
use crate::outages::Outages;
use crate::readings::clock::LATE_MS;
use crate::readings::samples::Sample;

/// The readings of members that all assets together may read. Each has a value in memory for each tick of the last minute.
const SLOTS_MAX: usize = 500_000;
/// The values of all members. Each slot has an equal share, so long texts and clocks that are ahead harm no other member.
const VALUES_BYTES_MAX: usize = 512 << 20;
/// The devices that all conditions together may match.
const MATCHES_MAX: usize = 2 * SLOTS_MAX;
/// A condition with a problem is asked again this often.
const RETRY_MS: u64 = 60_000;
/// The results of one run end after this many bytes.
const RUN_BYTES_MAX: usize = 256 * 1024;
/// The values that one fill has in memory, and its times.
const FILL_VALUES_MAX: usize = 200_000;
const FILL_ROWS_MAX: usize = 1_000;
/// Conditions, members and identities that are handed out at once.
const AT_ONCE: usize = 64;
/// An asset with gaps notes its late samples at least this often.
const CHECK_MS: u64 = 30_000;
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
    pub erased: Option<CutCount>,
    #[n(7)]
    pub outages: Outages,
}

#[derive(Debug)]
pub struct Engine {
    count: ShardCount,
    shards: Vec<Shard>,
    types: BTreeMap<String, Arc<Definition>>,
    /// The conditions that formulas need, by their texts.
    selectors: BTreeMap<String, Selector>,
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
    erased: Option<CutCount>,
    /// When its end was last read.
    read_at: LogTime,
    /// All that was received until then has been read.
    known: LogTime,
    outages: Outages,
    matches: BTreeMap<String, Result<BTreeSet<DeviceId>, String>>,
    members: BTreeMap<DeviceId, Member>,
    is_loaded: bool,
    retried_at: LogTime,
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

#[derive(Debug)]
struct Running {
    definition: Arc<Definition>,
    /// `None`: it has no formulas.
    model: Option<AssetType>,
    progress: Option<AssetProgress>,
    /// A device has its name.
    is_taken: bool,
    /// Its outlook when its shard was last read to the end.
    published: Option<Outlook>,
    binding: Option<Arc<Binding>>,
    has_selector: bool,
    filled: Option<Filled>,
    excused_until: LogTime,
}

/// The next time of an asset, and the periods that it will still fill.
type Outlook = (LogTime, Vec<Range<LogTime>>);

impl Running {
    /// The part of `since` that is left.
    fn past(&self) -> Option<Range<LogTime>> {
        let since_ms = self.definition.asset().map(|it| it.since_ms).filter(|it| *it > 0)?;
        let (every_ms, progress) = (self.model.as_ref()?.every_ms, self.progress.as_ref()?);
        let start = tick(self.definition.created.minus_ms(since_ms), every_ms);
        (start < progress.times.start && progress.problem.is_none())
            .then_some(start..progress.times.start)
    }

    fn outlook(&self) -> Option<Outlook> {
        let (every_ms, progress) = (self.model.as_ref()?.every_ms, self.progress.as_ref()?);
        let backlog = progress.backlog.as_ref().map(|it| it.times.clone());
        let pending = [backlog, progress.refill.clone(), self.past()];
        Some((tick(progress.times.end, every_ms), pending.into_iter().flatten().collect()))
    }

    fn is_overdue(&self, now: LogTime) -> bool {
        let both = self.model.as_ref().zip(self.progress.as_ref());
        both.is_some_and(|(model, progress)| progress.overdue_after(model.every_ms, now) < now)
    }

    /// Whether it is silent because of the hub.
    fn is_excused(&self, now: LogTime) -> bool {
        self.is_overdue(now) || self.excused_until > now
    }

    /// Whether it has a step to take when its members are known until this time.
    fn is_due(&self, known: LogTime, now: LogTime) -> bool {
        let Some((binding, progress)) = self.binding.as_ref().zip(self.progress.as_ref()) else {
            return false;
        };
        let check_ms = if progress.backlog.is_some() { QUIET_MS } else { CHECK_MS };
        self.filled.is_some()
            || progress.digest != binding.digest
            || progress.is_ahead(now)
            || tick(progress.times.end, binding.model.every_ms) <= known
            || !progress.gaps.is_empty() && progress.checked.plus_ms(check_ms) <= known
    }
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
                let (progress, published, binding, filled, excused_until) = Default::default();
                let (is_taken, has_selector) = (false, false);
                Running {
                    definition,
                    model,
                    progress,
                    is_taken,
                    published,
                    binding,
                    has_selector,
                    filled,
                    excused_until,
                }
            });
            self.shards[place].assets.insert(id, running);
        }
        for (shard, _) in self.shards.iter_mut().zip(former).filter(|(_, gone)| !gone.is_empty()) {
            (shard.runs, self.is_bound) = (None, false);
        }
    }

    // ------------------------------------------------------------ identities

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

    // ------------------------------------------------------------ members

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
            let binding = members.map(|it| Arc::new(Binding::new(model.clone(), it)));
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
            let Followed { matches, members, is_loaded, .. } = &mut shard.followed;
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

    /// If a shard must be read: from where, for which members, and whether conditions need the changes of other devices.
    pub fn unread(
        &mut self,
        shard: ShardId,
        now: LogTime,
    ) -> Option<(Option<Offset>, BTreeSet<DeviceId>, bool)> {
        let horizon = now.minus_ms(DELAY_MS).get();
        let due = self.grids.iter().map(|every_ms| horizon / every_ms * every_ms).max();
        let has_selectors = !self.selectors.is_empty();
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
        for (id, identity) in &tail.touched {
            let kind = identity.as_ref().map_or("", |it| DeviceType::named_in(&it.tags));
            let new = (identity.as_ref().map(|it| it.generation), kind);
            if followed.members.get(id).is_some_and(|it| (it.generation, it.kind.as_str()) != new) {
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
                member.load.follow(now);
                let kind = self.types.get(&member.kind).and_then(|it| it.device_type());
                member.take(stored, &parse(stored), kind);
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

    // ------------------------------------------------------------ results

    /// The members of an asset that are assets with formulas.
    fn children<'a>(&'a self, binding: &'a Binding) -> impl Iterator<Item = &'a Running> {
        let members = binding.members.iter().flatten();
        let assets = members.filter_map(|(shard, id)| self.shard(*shard).assets.get(id));
        assets.filter(|it| it.model.is_some() && !it.is_taken)
    }

    /// The members of an asset, and until when they are known. `None`: it must wait.
    fn inputs<'a>(
        &'a self,
        running: &Running,
        binding: &Binding,
        now: LogTime,
    ) -> Option<(Inputs<'a>, LogTime)> {
        // Any shard may have a new match.
        let any = self.shards.iter().filter(|_| running.has_selector);
        let own = binding.members.iter().flatten().map(|(shard, _)| self.shard(*shard));
        let mut known =
            any.chain(own).map(|it| it.followed.known).fold(now.minus_ms(DELAY_MS), LogTime::min);
        for child in self.children(binding) {
            if child.progress.as_ref().is_some_and(|it| it.is_ahead(now)) {
                return None;
            }
            known = known.min(child.published.as_ref()?.0.minus_ms(1));
        }
        if known < now.minus_ms(LATE_MS) || !running.is_due(known, now) {
            return None;
        }
        let inputs = binding.inputs(|shard, id| {
            let followed = &self.shard(shard).followed;
            Some((followed.members.get(id)?, &followed.outages))
        });
        Some((inputs?, known))
    }

    fn problem(&self, binding: &Binding, inputs: &Inputs<'_>) -> Option<String> {
        let mut needs = binding.model.formulas.needs().iter().zip(inputs);
        let counter = needs.find_map(|(need, members)| {
            members.iter().find_map(|(it, _)| {
                need.summed_counter(&it.load.id, self.types.get(&it.kind)?.device_type()?)
            })
        });
        let has_dropped = inputs.iter().flatten().any(|(it, _)| it.dropped.is_some());
        let memory = has_dropped.then(|| {
            "the values of a member exceed its share of the memory: shorten them, or set its clock".to_owned()
        });
        binding.problem.clone().or(counter).or(memory)
    }

    /// Whether the next run of a shard may compute something.
    pub fn has_due(&self, shard: ShardId, now: LogTime) -> bool {
        self.shard(shard).assets.values().any(|it| it.is_due(now.minus_ms(DELAY_MS), now))
    }

    /// The next run of a shard. If it fails, call [`Self::doubt`].
    pub fn run(&mut self, shard: ShardId, now: LogTime) -> Option<Run> {
        let (runs, place) = (self.shard(shard).runs?, shard.number() as usize);
        let due = self.shards[place]
            .assets
            .iter()
            .filter(|(_, it)| it.is_due(now.minus_ms(DELAY_MS), now));
        // A run may not have room for all, so the most overdue come first.
        let mut due: Vec<_> =
            due.map(|(id, it)| (it.outlook().map(|it| it.0), id.clone())).collect();
        due.sort_unstable();
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for (_, id) in due {
            let Some(step) = self.step(place, &id, now) else { continue };
            let bodies: usize = step.telemetry.iter().chain(&step.import).map(String::len).sum();
            bytes +=
                bodies + 300 + 32 * step.progress.gaps.len() + 130 * step.progress.missing.len();
            steps.push((id, step));
            if bytes >= RUN_BYTES_MAX {
                break;
            }
        }
        let (shard, mut held) = (&mut self.shards[place], Vec::new());
        if now.get().abs_diff(shard.held_at.get()) >= DELAY_MS {
            let silent = shard.assets.iter().filter(|(_, it)| it.is_excused(now));
            held.extend(silent.map(|(id, _)| FamilyHash::of(id)));
            shard.held_at = now;
        }
        if steps.is_empty() && held.is_empty() {
            return None;
        }
        shard.runs = Some(runs + 1);
        Some((runs, steps, held))
    }

    fn step(&mut self, place: usize, id: &DeviceId, now: LogTime) -> Option<Step> {
        let running = self.shards[place].assets.get(id)?;
        let binding = Arc::clone(running.binding.as_ref()?);
        let (inputs, known) = self.inputs(running, &binding, now)?;
        let (progress, problem) = (running.progress.clone()?, self.problem(&binding, &inputs));
        let step =
            binding.step(progress, (&inputs, problem), running.filled.as_ref(), (known, now));
        let running = self.shards[place].assets.get_mut(id)?;
        let hold_ms = binding.model.every_ms.min(5 * LATE_MS) + OVERDUE_MS;
        // The clock may have been set back since the last excuse.
        let former = running.excused_until.min(now.plus_ms(hold_ms));
        running.excused_until = step.excused.map_or(former, |time| time.plus_ms(hold_ms));
        (running.progress, running.filled) = (Some(step.progress.clone()), None);
        Some(step)
    }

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
        if waits || progress.digest != binding.digest {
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

fn too_many_members() -> String {
    format!("it has more than {ASSET_MEMBERS_MAX} members: narrow its conditions")
}

fn slots_per_reading(model: &AssetType) -> usize {
    SLOT_EVERY_MS.div_ceil(model.every_ms) as usize
}

/// The number of a run, its steps, and the assets that are silent because of the hub.
pub type Run = (u64, Vec<(DeviceId, Step)>, Vec<FamilyHash>);

/// The members of each need of an asset's formulas.
type Needed = Vec<Vec<(ShardId, DeviceId)>>;
