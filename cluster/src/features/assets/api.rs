//! Assets: methods of the [`Cluster`] handle for their members and their state. A scoped caller sees only what its scope covers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use drover_core::alarm::Severity;
use drover_core::assets::{AssetCounts, Identity};
use drover_core::definitions::{
    ASSET_MEMBERS_MAX, Asset, AssetInput, AssetType, Definition, DeviceType, Kind, Scope, Selector,
};
use drover_core::document::{Object, merged};
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::query::formula::Need;
use drover_core::query::{Found, Segment};
use drover_core::readings::corrections::Selection;
use drover_core::readings::written;
use tokio::time::{sleep, timeout};

use super::reads::{IDENTITIES_MAX, LookUp};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::storage::at_length;

/// How long a put or a deletion waits for the identity.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);
/// How long the put of a type checks its assets. Further ones compute nothing, and show the problem.
const SUMS_WAIT: Duration = Duration::from_secs(3);
/// The devices whose open alarms are counted, and the pages in which they are looked for.
const ALARMED_MAX: usize = 2_000;
const ALARM_PAGES_MAX: usize = 20;

type Identities = BTreeMap<DeviceId, Option<Identity>>;

#[derive(Debug, Clone)]
pub struct AssetStatus {
    pub name: DeviceId,
    pub label: Option<String>,
    pub kind: Option<String>,
    pub tags: Object,
    pub parents: Vec<DeviceId>,
    pub children: Vec<DeviceId>,
    /// Empty unless members were asked for.
    pub inputs: Vec<InputStatus>,
    /// `None`: it has no formulas, or its progress is unknown.
    pub computed_until: Option<LogTime>,
    pub lag_ms: u64,
    /// The first members without a value at the last time, and the number of all.
    pub missing: Vec<DeviceId>,
    pub missing_count: u32,
    pub problems: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct InputStatus {
    pub name: String,
    pub condition: Option<String>,
    pub members: Vec<DeviceId>,
}

/// The open alarms of an asset and of all assets and devices below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenAlarms {
    pub count: u32,
    /// The highest.
    pub severity: Option<Severity>,
}

fn invalid(field: &str, problem: String) -> Error {
    Error::Invalid { field: field.to_owned(), problem }
}

/// The problem of an asset that lacks a tag which its formulas read, or has a text where they need a number.
fn tag_problem(model: &AssetType, tags: &Object) -> Option<String> {
    let values = model.formulas.tags_in(tags);
    let Some(place) = values.iter().position(Option::is_none) else {
        return model.formulas.mistyped_tag(&values);
    };
    let name = written(&model.formulas.tags()[place]);
    Some(format!("a formula reads tags.{name}, which it lacks: set that tag"))
}

/// For each id, the assets that name it.
fn holders(all: &[Arc<Definition>]) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
    for definition in all {
        for id in definition.asset().into_iter().flat_map(Asset::ids) {
            holders.entry(id.as_str()).or_default().insert(definition.name.as_str());
        }
    }
    holders
}

/// For each identity, the assets that read it or one of its modules, and all assets above those.
fn readers(
    all: &[Arc<Definition>],
    identities: &Identities,
) -> BTreeMap<DeviceId, BTreeSet<DeviceId>> {
    let (holders, mut readers) = (holders(all), BTreeMap::new());
    for (id, identity) in identities {
        let device = identity.as_ref().filter(|it| it.progress.is_none());
        let row = device.map(|it| Selector::row(id, &it.tags));
        let reads = |asset: &Asset| {
            asset.ids().any(|member| member.owner() == *id)
                || row.as_ref().is_some_and(|row| asset.selectors().any(|it| it.matches(row)))
        };
        let direct = all.iter().filter(|it| it.asset().is_some_and(reads));
        let mut left: Vec<&str> = direct.map(|it| it.name.as_str()).collect();
        let mut seen = BTreeSet::new();
        while let Some(name) = left.pop() {
            if seen.insert(name) {
                left.extend(holders.get(name).into_iter().flatten().copied());
            }
        }
        let names: BTreeSet<DeviceId> = seen.into_iter().filter_map(|it| it.parse().ok()).collect();
        readers.insert(id.clone(), names);
    }
    readers
}

/// An asset, and those of its readings that are computed from a reading of a member.
pub(crate) struct Dependent {
    pub(crate) id: DeviceId,
    pub(crate) model: AssetType,
    pub(crate) names: Vec<String>,
}

impl Cluster {
    /// The present members of an input, sorted. An id that it names need not exist. It fails if a condition matches more than
    /// 1,000 devices, or if a shard that it needs does not answer.
    pub async fn asset_members(&self, asset: &str, input: &str) -> Result<Vec<DeviceId>, Error> {
        self.check_unscoped()?;
        let definition = self.definition(Kind::Asset, asset)?;
        let found = definition.asset().and_then(|it| it.inputs.get(input));
        self.members_of(
            found.ok_or_else(|| invalid("input", format!("{asset} has no input {input}")))?,
        )
        .await
    }

    async fn members_of(&self, input: &AssetInput) -> Result<Vec<DeviceId>, Error> {
        let mut ids: BTreeSet<_> = input.ids().cloned().collect();
        if let Some(selector) = input.selector() {
            for shard in self.shard_count()?.shards() {
                self.add_matches(shard, selector, &mut ids, |it| it.device).await?;
            }
        }
        if ids.len() > ASSET_MEMBERS_MAX {
            return Err(invalid(
                "where",
                format!(
                    "{} matches more than {ASSET_MEMBERS_MAX} devices: narrow it",
                    input.selector().map_or("it", Selector::text)
                ),
            ));
        }
        Ok(ids.into_iter().collect())
    }

    /// Adds the devices of a shard that match, until there are too many for an asset. `keep` takes what the caller needs of each.
    pub(crate) async fn add_matches<T: Ord>(
        &self,
        shard: ShardId,
        selector: &Selector,
        ids: &mut BTreeSet<T>,
        keep: fn(Found) -> T,
    ) -> Result<(), Error> {
        let (statement, mut after) = (selector.statement(), None);
        while ids.len() <= ASSET_MEMBERS_MAX {
            let page = self.query_shard(&statement, shard, after, 1_000).await?;
            ids.extend(page.rows.into_iter().map(keep));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// No identity is older than the counts.
    pub(super) async fn identities_in(
        &self,
        shard: ShardId,
        ids: &[DeviceId],
    ) -> Result<(AssetCounts, Identities), Error> {
        let (mut first, mut all, mut left) = (None, Identities::new(), ids);
        loop {
            let (part, rest) = left.split_at(left.len().min(IDENTITIES_MAX));
            let (counts, found) = self.read(shard, LookUp(part.to_vec())).await?;
            all.extend(part.iter().cloned().zip(found));
            let counts = *first.get_or_insert(counts);
            if rest.is_empty() {
                return Ok((counts, all));
            }
            left = rest;
        }
    }

    /// Leaves out the identities of shards that do not answer.
    async fn identities_of(&self, ids: Vec<DeviceId>) -> Result<Identities, Error> {
        let mut by_shard = BTreeMap::<ShardId, Vec<DeviceId>>::new();
        for id in ids {
            by_shard.entry(self.shard_of(&id)?).or_default().push(id);
        }
        let (unscoped, mut reads) = (self.unscoped(), Vec::new());
        for (shard, ids) in &by_shard {
            reads.push(unscoped.identities_in(*shard, ids));
        }
        let answers = futures::future::join_all(reads).await;
        Ok(answers.into_iter().flatten().flat_map(|(_, found)| found).collect())
    }

    fn asset_type(&self, asset: &Asset) -> Option<AssetType> {
        self.definition(Kind::DeviceType, asset.kind.as_deref()?).ok()?.device_type()?.asset.clone()
    }

    /// The assets that have a device as a member, and compute from a name of its correction.
    pub(crate) async fn dependents(
        &self,
        device: &DeviceId,
        selection: &Selection,
    ) -> Result<Vec<Dependent>, Error> {
        let all = self.all_definitions(Kind::Asset);
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let (_, found) = self.identities_in(self.shard_of(device)?, &[device.owner()]).await?;
        let identity =
            found.get(device).and_then(Option::as_ref).filter(|it| it.progress.is_none());
        let row = identity.map(|it| Selector::row(device, &it.tags));
        let has = |input: &AssetInput| {
            input.ids().any(|id| id == device)
                || input.selector().zip(row.as_ref()).is_some_and(|(it, row)| it.matches(row))
        };
        let dependent = |definition: &Arc<Definition>| {
            let asset = definition.asset()?;
            let model = self.asset_type(asset)?;
            let is_read = |need: &Need| {
                selection.names().any(|name| name == need.reading)
                    && asset.inputs.get(&need.input).is_some_and(has)
            };
            let needs: Vec<_> = model.formulas.needs().iter().map(is_read).collect();
            let results = model.formulas.names().zip(model.formulas.dependents(&needs));
            let names: Vec<_> = results
                .filter(|(_, depends)| *depends)
                .map(|(name, _)| Segment::written(name).into_owned())
                .collect();
            let id = definition.name.parse().ok()?;
            (!names.is_empty()).then_some(Dependent { id, model, names })
        };
        Ok(at_length(|| all.iter().filter_map(dependent).collect()))
    }

    /// The checks of a put that need devices: the name of an asset, and sums of counters. Other kinds pass.
    pub async fn check_assets(
        &self,
        kind: Kind,
        name: &str,
        document: &Object,
    ) -> Result<(), Error> {
        use drover_core::definitions::{Content, Spec};
        let is_concerned = matches!(kind, Kind::Asset | Kind::DeviceType);
        let content = is_concerned.then(|| Content::read(kind, document.clone()).ok()).flatten();
        let spec = content.as_ref().map(Content::spec);
        if let (Some(Spec::Asset(asset)), Ok(id)) = (spec, name.parse::<DeviceId>()) {
            if self.credentials(&id).await?.is_some_and(|it| it.asset.is_none()) {
                return Err(invalid("name", format!("{name} is a device: choose another name")));
            }
            if let Some(model) = self.asset_type(asset) {
                self.check_sums(asset, &model).await?;
            }
        } else if let Some(Spec::DeviceType(DeviceType { asset: Some(model), .. })) = spec {
            let mut users = self.all_definitions(Kind::Asset);
            users.retain(|it| it.asset().is_some_and(|it| it.kind.as_deref() == Some(name)));
            let check = async {
                for user in &users {
                    if let Some(asset) = user.asset() {
                        self.check_sums(asset, model).await?;
                    }
                    tokio::task::yield_now().await;
                }
                Ok::<(), Error>(())
            };
            timeout(SUMS_WAIT, Box::pin(check)).await.unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    /// Refuses a history cutoff with these tags if a scope could then read the device or a child only through an asset.
    pub(crate) async fn check_former_assets(
        &self,
        device: &DeviceId,
        children: &[DeviceId],
        patch: &Object,
    ) -> Result<(), Error> {
        let (all, scopes) = (self.applied()?.all_of(Kind::Asset), self.applied()?.held_scopes());
        if all.is_empty() || scopes.is_empty() {
            return Ok(());
        }
        let family: Vec<_> = children.iter().chain([device]).cloned().collect();
        let (_, mut found) = self.identities_in(self.shard_of(device)?, &family).await?;
        if let Some(Some(moved)) = found.get_mut(device) {
            moved.tags = merged(&moved.tags, patch);
        }
        let readers = at_length(|| readers(&all, &found));
        let mut tags = self.tags_above(device).await?;
        tags.extend(found.into_iter().filter_map(|(id, it)| Some((id, Arc::new(it?.tags)))));
        for text in scopes {
            let Ok(scope) = Scope::parse(&text) else { continue };
            let mut assets = BTreeSet::new();
            for (id, names) in &readers {
                if tags.get(id).is_some_and(|own| !scope.covers_with(id, own, &tags)) {
                    assets.extend(names.iter().cloned());
                }
            }
            if let Some(asset) = self.covered(&scope, assets).await?.into_keys().next() {
                let problem = format!(
                    "the scope {text} would still read {device} through the asset {asset}: remove the device from the asset, or the asset from the scope"
                );
                return Err(invalid("tags", problem));
            }
        }
        Ok(())
    }

    async fn check_sums(&self, asset: &Asset, model: &AssetType) -> Result<(), Error> {
        let types = self.all_definitions(Kind::DeviceType);
        for need in model.formulas.needs() {
            let problem =
                |id: &DeviceId, kind: &Definition| need.summed_counter(id, kind.device_type()?);
            let may_fail = types.iter().any(|kind| problem(&DeviceId::smallest(), kind).is_some());
            let Some(input) = asset.inputs.get(&need.input).filter(|_| may_fail) else { continue };
            for (id, identity) in self.identities_of(self.members_of(input).await?).await? {
                let name = identity.as_ref().map(|it| DeviceType::named_in(&it.tags));
                let kind = types.iter().find(|it| Some(it.name.as_str()) == name);
                if let Some(problem) = kind.and_then(|kind| problem(&id, kind)) {
                    return Err(invalid("inputs", problem));
                }
            }
        }
        Ok(())
    }

    /// Waits until the identity of an asset follows its definition, so that the caller can tag it or reuse its name.
    pub async fn until_asset_follows(&self, name: &str) {
        let Ok(id) = name.parse::<DeviceId>() else { return };
        let definition = self.definition(Kind::Asset, name).ok();
        let wanted = definition.and_then(|it| Some((it.origin, it.asset()?.kind.clone())));
        let follows = async {
            while let Ok(found) = self.credentials(&id).await
                && found.and_then(|it| it.asset).map(|it| (it.origin, it.kind)) != wanted
            {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(REGISTRATION_WAIT, follows).await.ok();
    }

    /// Up to `limit` assets after a name, and the name after which the next page begins. A scoped caller may get fewer.
    pub async fn assets(
        &self,
        after: Option<&str>,
        limit: u32,
        with_members: bool,
    ) -> Result<(Vec<AssetStatus>, Option<String>), Error> {
        let all = self.applied()?.all_of(Kind::Asset);
        let rest = all.iter().filter(|it| Some(it.name.as_str()) > after);
        let mut names: Vec<DeviceId> = rest.filter_map(|it| it.name.parse().ok()).collect();
        if let Some(scope) = self.scope() {
            names = self.covered(scope, names.into_iter().collect()).await?.into_keys().collect();
        }
        let limit = limit.clamp(1, if with_members { 20 } else { 200 }) as usize;
        let next = (names.len() > limit).then(|| names[limit - 1].to_string());
        names.truncate(limit);
        Ok((self.asset_statuses(names, with_members).await?, next))
    }

    /// Those of these names that are assets.
    pub async fn asset_statuses(
        &self,
        names: Vec<DeviceId>,
        with_members: bool,
    ) -> Result<Vec<AssetStatus>, Error> {
        let (all, mut statuses) = (self.applied()?.all_of(Kind::Asset), Vec::new());
        let (holders, mut found) = (holders(&all), self.identities_of(names.clone()).await?);
        for name in names {
            let Ok(definition) = self.definition(Kind::Asset, name.as_str()) else { continue };
            let Some(asset) = definition.asset() else { continue };
            let mut status = self.status_of(&name, asset, found.remove(&name).ok_or(()));
            let parents = holders.get(name.as_str()).into_iter().flatten();
            status.parents = parents.filter_map(|it| it.parse().ok()).collect();
            if with_members {
                self.unscoped().add_inputs(asset, &mut status).await?;
            }
            if self.narrow(&mut status).await? {
                statuses.push(status);
            }
        }
        Ok(statuses)
    }

    fn status_of(
        &self,
        name: &DeviceId,
        asset: &Asset,
        found: Result<Option<Identity>, ()>,
    ) -> AssetStatus {
        let problem = match &found {
            Err(()) => Some("its shard does not answer".to_owned()),
            Ok(None) => Some("the hub has not created its identity yet".to_owned()),
            Ok(Some(Identity { progress: None, .. })) => {
                Some("a device has its name: delete that device, or rename the asset".to_owned())
            }
            Ok(Some(Identity { progress: Some(it), .. })) => it.problem.clone(),
        };
        let (tags, progress) =
            found.ok().flatten().map(|it| (it.tags, it.progress)).unwrap_or_default();
        let model = self.asset_type(asset).filter(|it| it.formulas.names().next().is_some());
        let problem = problem.or_else(|| tag_problem(model.as_ref()?, &tags));
        let computed = progress.as_ref().zip(model);
        let children = asset.ids().filter(|id| self.definition(Kind::Asset, id.as_str()).is_ok());
        AssetStatus {
            name: name.clone(),
            label: asset.label.clone(),
            kind: asset.kind.clone(),
            tags,
            parents: Vec::new(),
            children: children.cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            inputs: Vec::new(),
            computed_until: computed.as_ref().map(|(it, _)| it.times.end.minus_ms(1)),
            lag_ms: computed
                .as_ref()
                .map_or(0, |(it, model)| it.lag_ms(model.every_ms, self.now())),
            missing: computed.as_ref().map(|(it, _)| it.missing.clone()).unwrap_or_default(),
            missing_count: computed.as_ref().map_or(0, |(it, _)| it.missing_count),
            problems: problem.into_iter().collect(),
        }
    }

    async fn add_inputs(&self, asset: &Asset, status: &mut AssetStatus) -> Result<(), Error> {
        let mut is_answered = true;
        for (name, input) in &asset.inputs {
            let condition = input.selector().map(|it| it.text().to_owned());
            let found = if is_answered || condition.is_none() {
                self.members_of(input).await
            } else {
                Ok(Vec::new())
            };
            if let Err(error) = &found {
                is_answered = !error.is_retryable();
                status.problems.push(format!("the members of {name} are unknown: {error}"));
            }
            status.inputs.push(InputStatus {
                name: name.clone(),
                condition,
                members: found.unwrap_or_default(),
            });
        }
        let named = self.identities_of(asset.ids().cloned().collect()).await?;
        let absent = named.iter().filter(|(_, found)| found.is_none()).take(10);
        status.problems.extend(absent.map(|(id, _)| format!("its member {id} does not exist")));
        Ok(())
    }

    /// Removes all that tells of identities outside the scope. Returns whether the scope covers the asset.
    async fn narrow(&self, status: &mut AssetStatus) -> Result<bool, Error> {
        let Some(scope) = self.scope() else { return Ok(true) };
        let AssetStatus {
            name, parents, children, inputs, missing, missing_count, problems, ..
        } = status;
        let mut lists = vec![parents, children, &mut *missing];
        for input in inputs {
            input.condition = None;
            lists.push(&mut input.members);
        }
        let named =
            lists.iter().flat_map(|list| list.iter().cloned()).chain([name.clone()]).collect();
        let covered = self.covered(scope, named).await?;
        for list in lists {
            list.retain(|id| covered.contains_key(id));
        }
        *missing_count = missing.len() as u32;
        if !problems.is_empty() {
            *problems = vec!["it has a problem: ask a user without a scope".to_owned()];
        }
        Ok(covered.contains_key(&*name))
    }

    /// The open alarms by the names of assets, and whether all were counted.
    pub async fn asset_alarms(&self) -> Result<(BTreeMap<String, OpenAlarms>, bool), Error> {
        let (mut open, mut from, mut is_whole) =
            (BTreeMap::<DeviceId, Vec<Severity>>::new(), None, false);
        for _ in 0..ALARM_PAGES_MAX {
            let Ok(page) = self.alarms(from, 1_000).await else { break };
            for (id, alarm) in page.alarms.into_iter().filter(|(_, it)| it.is_listed()) {
                open.entry(id).or_default().push(alarm.severity);
            }
            (is_whole, from) = (page.next.is_none(), page.next);
            if is_whole || open.len() >= ALARMED_MAX {
                break;
            }
        }
        let (found, all) = (
            self.identities_of(open.keys().cloned().collect()).await?,
            self.applied()?.all_of(Kind::Asset),
        );
        let (holders, mut counts) = (holders(&all), BTreeMap::<String, OpenAlarms>::new());
        let mut selectors = Vec::new();
        for it in &all {
            selectors.extend(
                it.asset()
                    .into_iter()
                    .flat_map(Asset::selectors)
                    .map(|one| (it.name.as_str(), one)),
            );
        }
        at_length(|| {
            for (id, severities) in &open {
                let device =
                    found.get(id).and_then(Option::as_ref).filter(|it| it.progress.is_none());
                let row = device.map(|it| Selector::row(id, &it.tags));
                let matching = selectors
                    .iter()
                    .filter(|(_, it)| row.as_ref().is_some_and(|row| it.matches(row)));
                let mut left: Vec<&str> =
                    matching.map(|(name, _)| *name).chain([id.as_str()]).collect();
                let mut seen = BTreeSet::new();
                while let Some(name) = left.pop() {
                    if seen.insert(name) {
                        left.extend(holders.get(name).into_iter().flatten().copied());
                        let total = counts.entry(name.to_owned()).or_default();
                        total.count += severities.len() as u32;
                        total.severity = total.severity.max(severities.iter().max().copied());
                    }
                }
            }
        });
        Ok((counts, is_whole && found.len() == open.len()))
    }
}
