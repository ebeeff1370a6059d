//! The cluster's definitions as this node has applied them: all of them in memory, and on disk one record each.
//!
//! The cost of a change does not depend on the number of definitions.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use drover_core::alarm::Alarm;
use drover_core::definitions::{
    self, All, Change, Definition, DeletedRoute, DeviceType, Guard, Kind, Models, Ranking, Scope,
    Trust,
};
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, Etag, LogTime};
use drover_core::meta::MetaRefusal;
use drover_core::query::Path;
use drover_core::readings::error_texts::NumericKeys;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire::{json, record};

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Definitions {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    by_name: RwLock<All>,
    /// The device ids that individual enrollments name, each with the name of its enrollment.
    reserved: RwLock<BTreeSet<(DeviceId, String)>>,
    newest: watch::Sender<Etag>,
    trust: watch::Sender<Arc<Trust>>,
    has_layouts: AtomicBool,
    version: AtomicU64,
    models: RwLock<Arc<Models>>,
    has_schemas: AtomicBool,
    numeric_keys: RwLock<NumericKeys>,
}

impl Default for Definitions {
    fn default() -> Self {
        let (newest, trust) = (watch::Sender::new(Etag::new(0)), watch::Sender::default());
        let (by_name, reserved, has_layouts, version) = Default::default();
        let (models, has_schemas, numeric_keys) = Default::default();
        let shared = Shared {
            by_name,
            reserved,
            newest,
            trust,
            has_layouts,
            version,
            models,
            has_schemas,
            numeric_keys,
        };
        Self { shared: Arc::new(shared) }
    }
}

impl Definitions {
    pub fn get(&self, kind: Kind, name: &str) -> Option<Arc<Definition>> {
        self.shared.by_name.read().get(&(kind, name.to_owned())).cloned()
    }

    /// Up to `limit` definitions of a kind, sorted by name, after `after`.
    pub fn list(&self, kind: Kind, after: Option<&str>, limit: usize) -> Vec<Arc<Definition>> {
        let from = (kind, after.unwrap_or_default().to_owned());
        let all = self.shared.by_name.read();
        let rest = all.range((Bound::Excluded(from), Bound::Unbounded));
        let rest = rest.take_while(|((of, _), _)| *of == kind).take(limit);
        rest.map(|(_, definition)| Arc::clone(definition)).collect()
    }

    /// All definitions of a kind, sorted by name.
    pub fn all_of(&self, kind: Kind) -> Vec<Arc<Definition>> {
        self.list(kind, None, usize::MAX)
    }

    /// The texts of the scopes that users and policies have.
    pub(crate) fn held_scopes(&self) -> BTreeSet<String> {
        let scope = |it: Arc<Definition>| {
            let of_user = it.user().and_then(|user| user.rights.scope.as_ref());
            let scope = of_user.or_else(|| it.policy()?.scope.as_ref());
            scope.map(|scope| scope.text().to_owned())
        };
        self.all_of(Kind::User)
            .into_iter()
            .chain(self.all_of(Kind::Policy))
            .filter_map(scope)
            .collect()
    }

    /// The scopes of users, policies and notifications, each once.
    pub(crate) fn reading_scopes(&self) -> Vec<Scope> {
        let notifications = self.all_of(Kind::Notification);
        let named = notifications.iter().filter_map(|it| it.notification()?.scope.as_ref());
        let mut texts = self.held_scopes();
        texts.extend(named.map(|scope| scope.text().to_owned()));
        texts.iter().filter_map(|text| Scope::parse(text).ok()).collect()
    }

    /// The rules that may run, and the orphans: those whose scope no user and no policy has.
    pub(crate) fn rules_and_orphans(&self) -> (Vec<Arc<Definition>>, Vec<Arc<Definition>>) {
        let rules = self.all_of(Kind::Rule);
        if rules.iter().all(|it| it.owner().is_none()) {
            return (rules, Vec::new());
        }
        let held = self.held_scopes();
        rules.into_iter().partition(|it| it.owner().is_none_or(|scope| held.contains(scope)))
    }

    /// `None`: there is no such rule, or it has no scope.
    pub(crate) fn scope_of_rule(&self, name: &str) -> Option<Scope> {
        self.get(Kind::Rule, name)?.rule()?.scope.clone()
    }

    /// Whether an alarm comes from a rule that no scope may read.
    pub(crate) fn is_private(&self, alarm: &Alarm) -> bool {
        alarm.is_private(self.get(Kind::Rule, alarm.raising_rule()).as_deref())
    }

    /// Like [`HistoryCutoff::show_alarm`], but it hides an earlier alarm of a private rule, which may have watched the former customer.
    pub(crate) fn show_alarm(&self, start: HistoryCutoff, alarm: &mut Alarm) -> bool {
        (start.shows_whole(alarm) || !self.is_private(alarm)) && start.show_alarm(alarm)
    }

    /// The same for [`HistoryCutoff::show_alarm_event`].
    pub(crate) fn show_alarm_event(&self, start: HistoryCutoff, alarm: &mut Alarm) -> bool {
        (start.shows_whole(alarm) || !self.is_private(alarm)) && start.show_alarm_event(alarm)
    }

    /// All routes, and the deleted ones as they were. One that is deleted or undeleted meanwhile is not missed.
    pub(crate) fn routes_with_deleted(&self) -> Vec<Arc<Definition>> {
        let all = self.shared.by_name.read();
        let of = |kind: Kind| {
            let rest = all.range((kind, String::new())..).map(|(_, definition)| definition);
            rest.take_while(move |definition| definition.kind == kind)
        };
        let deleted = of(Kind::DeletedRoute).filter_map(|it| it.undeleted()).map(Arc::new);
        of(Kind::Route).cloned().chain(deleted).collect()
    }

    /// Whether an individual enrollment names this device id.
    pub fn is_reserved(&self, device: &DeviceId) -> bool {
        let reserved = self.shared.reserved.read();
        reserved.range((device.clone(), String::new())..).next().is_some_and(|(id, _)| id == device)
    }

    /// Counts the changes at this node. Unlike the newest `ETag`, it also grows when a snapshot only deletes.
    pub fn version(&self) -> u64 {
        self.shared.version.load(Ordering::Acquire)
    }

    /// The models of the device types.
    pub(crate) fn models(&self) -> Arc<Models> {
        Arc::clone(&self.shared.models.read())
    }

    pub(crate) fn has_schemas(&self) -> bool {
        self.shared.has_schemas.load(Ordering::Acquire)
    }

    /// Whether a device type has a layout, formulas or ranges.
    pub(crate) fn has_layouts(&self) -> bool {
        self.shared.has_layouts.load(Ordering::Relaxed)
    }

    /// Whether a message may have a text in place of a numeric reading of some type.
    pub(crate) fn may_have_error_text(&self, message: &[u8]) -> bool {
        let keys = self.shared.numeric_keys.read();
        !keys.is_empty() && keys.may_have_error(message)
    }

    fn note_layouts(&self) {
        let types = self.all_of(Kind::DeviceType);
        let mut keys = NumericKeys::default();
        for found in types.iter().filter_map(|it| it.device_type()) {
            for path in found.numeric_readings().filter_map(|name| Path::parse(name).ok()) {
                keys.add(found.layout.tag_list.as_ref().map_or(&path.segments, |list| &list.value));
            }
        }
        *self.shared.numeric_keys.write() = keys;
        let is_needed =
            |it: &DeviceType| it.has_layout() || it.formulas.is_some() || it.ranges.is_some();
        let has_layouts = types.iter().filter_map(|it| it.device_type()).any(is_needed);
        self.shared.has_layouts.store(has_layouts, Ordering::Relaxed);
        let models = Arc::new(Models::new(&types));
        let has_schemas = models.has_schemas();
        *self.shared.models.write() = models;
        self.shared.has_schemas.store(has_schemas, Ordering::Release);
    }

    /// The configurations in the order of their precedence.
    pub fn ranking(&self) -> Ranking {
        Ranking::new(self.all_of(Kind::Configuration), json::render_object)
    }

    /// A hash of what decides the configurations of a twin: the ranking, and the models that can refuse them.
    pub(crate) fn digest_with_models(&self, ranking: &Ranking) -> u64 {
        ranking.digest() ^ self.models().digest()
    }

    /// The `ETag` of the newest change, for callers that wait for one.
    pub fn newest(&self) -> watch::Receiver<Etag> {
        self.shared.newest.subscribe()
    }

    /// The policies and authorities, for checking credentials and for watching their revocation.
    pub fn trust(&self) -> watch::Receiver<Arc<Trust>> {
        self.shared.trust.subscribe()
    }

    /// Checks a change against the definitions that this node has applied.
    pub(crate) fn admit(&self, change: &Change) -> Result<Guard, MetaRefusal> {
        definitions::admit(&self.shared.by_name.read(), change)
    }

    /// Loads the stored definitions. One that this build cannot parse is an error: a node must not serve without a policy, or
    /// with half of a rule.
    pub(crate) fn load(&self, storage: &dyn Storage) -> Result<(), Error> {
        let records =
            storage.scan(Table::Group, keys::definitions(), Order::Ascending, ScanLimit::NONE)?;
        let read = |(_, value)| {
            let definition = record::decode::<Definition>(value).map_err(|invalid| {
                Error::newer(format!("a stored definition cannot be read ({invalid})"))
            })?;
            Ok(((definition.kind, definition.name.clone()), Arc::new(definition)))
        };
        let all = records.into_iter().map(read).collect::<Result<All, Error>>()?;
        let newest = all.values().map(|definition| definition.etag).max();
        self.shared.trust.send_replace(Arc::new(Trust::of(&all)));
        *self.shared.reserved.write() =
            all.values().filter_map(|definition| reservation(definition)).collect();
        *self.shared.by_name.write() = all;
        self.note_layouts();
        self.shared.version.fetch_add(1, Ordering::Release);
        self.shared.newest.send_replace(newest.unwrap_or(Etag::new(0)));
        Ok(())
    }

    pub(crate) fn undelete_route(
        &self,
        name: &str,
        etag: Etag,
        at: LogTime,
        writes: &mut Vec<Write>,
    ) -> Result<Etag, MetaRefusal> {
        let route = DeletedRoute::undelete(&self.shared.by_name.read(), name, etag, at)?;
        Ok(self.exchange(Kind::DeletedRoute, name, route, writes))
    }

    /// Replaces a route by its deleted form, or the reverse. Readers always see at least one of them.
    fn exchange(&self, kind: Kind, name: &str, new: Definition, writes: &mut Vec<Write>) -> Etag {
        // A caller that waits for the etag sees both changes.
        let (before, etag) = (*self.shared.newest.borrow(), new.etag);
        self.store((new.kind, new.name.clone()), Some(new), before, writes);
        self.store((kind, name.to_owned()), None, etag, writes);
        etag
    }

    /// Readers may see a change before it is stored here: it is committed, and so in the log.
    pub(crate) fn apply(
        &self,
        change: &Change,
        guard: &Guard,
        etag: Etag,
        at: LogTime,
        writes: &mut Vec<Write>,
    ) -> Result<Result<Etag, MetaRefusal>, Error> {
        let applied = definitions::apply(&self.shared.by_name.read(), change, guard, etag, at);
        Ok(applied.map_err(Error::newer)?.map(|changed| {
            let former = self.get(change.kind, &change.name).filter(|_| changed.is_none());
            if let Some(deleted) = former.and_then(|it| it.deleted(etag, at)) {
                return self.exchange(change.kind, &change.name, deleted, writes);
            }
            self.store((change.kind, change.name.clone()), changed, etag, writes);
            etag
        }))
    }

    /// Stores a definition of a backup as it was. Returns the newest etag.
    pub(crate) fn restore(&self, definition: &Definition, writes: &mut Vec<Write>) -> Etag {
        let newest = definition.etag.max(*self.shared.newest.borrow());
        let key = (definition.kind, definition.name.clone());
        self.store(key, Some(definition.clone()), newest, writes);
        newest
    }

    fn store(
        &self,
        key: (Kind, String),
        changed: Option<Definition>,
        newest: Etag,
        writes: &mut Vec<Write>,
    ) {
        let kind = key.0;
        let (table, stored) = (Table::Group, keys::definition(kind.name(), &key.1));
        writes.push(match &changed {
            Some(definition) => {
                let value = record::encode(definition);
                Write::Put { table, key: stored, value }
            }
            None => Write::Delete { table, key: stored },
        });
        let mut all = self.shared.by_name.write();
        let mut reserved = self.shared.reserved.write();
        if let Some(former) = all.get(&key).and_then(|former| reservation(former)) {
            reserved.remove(&former);
        }
        reserved.extend(changed.as_ref().and_then(reservation));
        drop(reserved);
        match changed {
            Some(definition) => all.insert(key, Arc::new(definition)),
            None => all.remove(&key),
        };
        if Trust::rests_on(kind) {
            self.shared.trust.send_replace(Arc::new(Trust::of(&all)));
        }
        drop(all);
        if kind == Kind::DeviceType {
            self.note_layouts();
        }
        self.shared.version.fetch_add(1, Ordering::Release);
        self.shared.newest.send_replace(newest);
    }
}

fn reservation(definition: &Definition) -> Option<(DeviceId, String)> {
    Some((definition.enrollment()?.device.clone()?, definition.name.clone()))
}
