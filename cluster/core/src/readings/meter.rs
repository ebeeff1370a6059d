//! Meters: devices, present or deleted, with the times in which a condition and a scope select them (decision 103).
//!
//! Only tags have a history. A present device has today's status and properties at all times, and a deleted one has no properties.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::consumption::Bar;
use super::rollup::HOUR_MS;
use crate::assets::{Place, Tree, divided};
use crate::definitions::{DeviceType, Models, Scope, TagsAbove};
use crate::device::{Device, Status};
use crate::document::Object;
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{DeviceId, GenerationId, LogTime};
use crate::query::Query;
use crate::query::budget::OverBudget;
use crate::query::fleet::Row;
use crate::replacement::{REPLACED_BY, REPLACES};
use crate::tag_history::{Period, TagHistory};
use crate::twin::Twin;

const NEVER: LogTime = LogTime::new(u64::MAX);

#[derive(Debug, Clone, Encode, Decode)]
pub struct Meter {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub generation: GenerationId,
    /// The name of its last type.
    #[n(2)]
    pub kind: String,
    /// What it hides from the caller.
    #[n(3)]
    pub start: HistoryCutoff,
    /// When it took over from another device, or else zero. `None`: with its first reading.
    #[n(4)]
    since: Option<LogTime>,
    /// When it was replaced or deleted. Only between `since` and this time, its *duty*, can it miss a reading.
    #[n(5)]
    until: LogTime,
    /// The times in which it is selected, each with its tags. They ascend.
    #[n(6)]
    periods: Vec<(Range<LogTime>, Object)>,
    /// The selected devices that have had its id since. Their readings count instead of its own, in case they were imported again.
    #[n(7)]
    pub later: Vec<GenerationId>,
}

/// One of the devices that have had an id.
#[derive(Debug)]
pub struct Life {
    pub history: TagHistory,
    pub device: Device,
    pub twin: Twin,
}

#[derive(Debug)]
pub struct Selection<'a> {
    pub query: &'a Query,
    pub scope: Option<&'a Scope>,
    pub times: &'a Range<LogTime>,
    pub models: &'a Models,
}

impl Life {
    /// `None`: the device is not deleted.
    pub fn deleted(history: TagHistory) -> Option<Self> {
        let last = history.deleted.as_ref()?;
        let (device, twin) = last.records(&history.device, history.generation);
        let device = Device { model_id: last.model_id.clone(), ..device };
        Some(Self { history, device, twin })
    }

    fn end(&self) -> LogTime {
        self.history.deleted.as_ref().map_or(NEVER, |it| it.at.at)
    }

    fn cutoff(&self) -> HistoryCutoff {
        self.history.deleted.as_ref().map_or(self.device.own_start(), |it| it.start)
    }

    fn periods(&self) -> Vec<Period> {
        self.history.periods(&self.twin.tags)
    }

    /// The tags of a time, if they match. A type describes the device itself, so the last one also covers the time of a former one.
    fn selected(&self, query: &Query, tags: Object) -> Result<Option<Object>, OverBudget> {
        let (last, mut retyped) = (self.twin.tags.get(DeviceType::TAG), None);
        if let Some(last) =
            last.filter(|it| tags.get(DeviceType::TAG).is_some_and(|then| then != *it))
        {
            retyped.insert(tags.clone()).insert(DeviceType::TAG.to_owned(), last.clone());
        }
        for tags in retyped.into_iter().chain([tags]) {
            if self.matches(query, &tags)? {
                return Ok(Some(tags));
            }
        }
        Ok(None)
    }

    /// A device that was replaced or deleted is taken as enabled, so that it stays in its selections.
    fn matches(&self, query: &Query, tags: &Object) -> Result<bool, OverBudget> {
        let is_retired = self.history.deleted.is_some() || self.twin.tags.contains_key(REPLACED_BY);
        let status = if is_retired { Status::Enabled } else { self.device.status };
        let device = &Device { status, ..self.device.clone() };
        query.takes(&Row {
            device,
            twin: &Twin { tags: Arc::new(tags.clone()), ..self.twin.clone() },
        })
    }
}

impl Selection<'_> {
    /// The selected ones among the devices of an id. `gateways`: for a child, the devices of its gateway's id. Both lists ascend.
    pub fn meters(&self, lives: &[Life], gateways: &[Life]) -> Result<Vec<Meter>, OverBudget> {
        let mut meters = Vec::<Meter>::new();
        for (place, life) in lives.iter().enumerate().rev() {
            let is_former_asset = life.history.deleted.as_ref().is_some_and(|it| it.is_asset);
            if life.end() > self.times.start && !is_former_asset {
                let mut meter = self.meter(life, gateways)?;
                meter.since = meter.since.filter(|at| place == 0 || at.get() > 0);
                meter.later = meters.iter().map(|it| it.generation).collect();
                meters.extend(Some(meter).filter(|it| !it.periods.is_empty()));
            }
        }
        Ok(meters)
    }

    fn meter(&self, life: &Life, gateways: &[Life]) -> Result<Meter, OverBudget> {
        let (device, mut all) = (&life.history.device, life.periods());
        let tagged = |tag: &str| {
            let last = all.iter().rev().take_while(|it| it.written.contains_key(tag)).last();
            last.map(|it| it.times.start)
        };
        let since =
            tagged(REPLACES).map_or(Some(LogTime::default()), |at| (at.get() > 0).then_some(at));
        let until = tagged(REPLACED_BY).unwrap_or(life.end());
        let mut start = HistoryCutoff::default();
        if let Some(scope) = self.scope {
            start = gateways.iter().map(Life::cutoff).fold(life.cutoff(), HistoryCutoff::below);
            all = covered(scope, device, &all, gateways, start.at);
        }
        let mut periods = Vec::new();
        for period in all {
            let times =
                period.times.start.max(self.times.start)..period.times.end.min(self.times.end);
            let mut tags = Object::clone(&period.tags);
            tags.remove(REPLACED_BY);
            if !times.is_empty() {
                periods.extend(life.selected(self.query, tags)?.map(|tags| (times, tags)));
            }
        }
        let named = Some(DeviceType::named_in(&life.twin.tags)).filter(|it| !it.is_empty());
        let kind = named.or_else(|| self.models.type_with_id(life.device.model_id.as_deref()?));
        let (kind, generation) = (kind.unwrap_or_default().to_owned(), life.history.generation);
        Ok(Meter {
            device: device.clone(),
            generation,
            kind,
            start,
            since,
            until,
            periods,
            later: Vec::new(),
        })
    }
}

/// The periods after a cutoff in which a scope covered a device. They lack the tags that only later customers have written.
fn covered(
    scope: &Scope,
    id: &DeviceId,
    own: &[Period],
    gateways: &[Life],
    cutoff: LogTime,
) -> Vec<Period> {
    let mut inherited = Vec::new();
    for life in gateways {
        inherited.extend(life.periods().into_iter().map(|it| (it.times.end.min(life.end()), it)));
    }
    let mut all = Vec::new();
    for period in own.iter().filter(|it| it.times.end > cutoff) {
        let visible = period.times.start.max(cutoff)..period.times.end;
        for times in divided(&visible, inherited.iter().map(|(end, _)| *end)) {
            let (mut tags, mut above) = (Object::clone(&period.tags), TagsAbove::new());
            if let Some((_, then)) = inherited.iter().find(|(end, _)| *end > times.start) {
                // A child's first value does not cover the time in which it had its gateway's.
                tags.retain(|key, _| {
                    period.written.contains_key(key) || !then.written.contains_key(key)
                });
                above.extend(id.gateway().map(|gateway| (gateway, Arc::clone(&then.tags))));
            }
            if scope.covers_with(id, &Arc::new(tags), &above) {
                all.push(Period { times, ..period.clone() });
            }
        }
    }
    let known: BTreeSet<String> = all.iter().flat_map(|it| it.written.keys().cloned()).collect();
    for period in &mut all {
        Arc::make_mut(&mut period.tags).retain(|key, _| known.contains(key));
    }
    all
}

/// The same groups without a period.
pub fn without<G: Clone>(
    groups: &[(Range<LogTime>, G)],
    gap: &Range<LogTime>,
) -> Vec<(Range<LogTime>, G)> {
    let mut all = Vec::new();
    for (it, group) in groups {
        let rest = [it.start..it.end.min(gap.start), it.start.max(gap.end)..it.end];
        all.extend(rest.into_iter().filter(|it| !it.is_empty()).map(|it| (it, group.clone())));
    }
    all
}

impl Meter {
    /// Its times, each with its group. `group_of` gets the tags and the assets of a time, and returns `None` to leave it out.
    pub fn groups<G: PartialEq>(
        &self,
        tree: &Tree,
        group_of: impl Fn(&Object, &Place) -> Option<G>,
    ) -> Vec<(Range<LogTime>, G)> {
        let mut all = Vec::<(Range<LogTime>, G)>::new();
        for (times, tags) in &self.periods {
            for (times, place) in
                tree.places(&self.device, tags, self.since.unwrap_or_default(), times)
            {
                let Some(group) = group_of(tags, &place) else { continue };
                match all.last_mut() {
                    Some(last) if last.0.end == times.start && last.1 == group => {
                        last.0.end = times.end;
                    }
                    _ => all.push((times, group)),
                }
            }
        }
        all
    }

    /// The bars between `edges`, divided where its group changes, and where its duty begins and ends.
    pub fn parts<G>(
        &self,
        groups: &[(Range<LogTime>, G)],
        edges: &[LogTime],
    ) -> Vec<Range<LogTime>> {
        let changes = groups.iter().flat_map(|(it, _)| [it.start, it.end]);
        let cuts = edges.iter().copied().chain(changes).chain(self.since).chain([self.until]);
        divided(&(edges[0]..edges[edges.len() - 1]), cuts)
    }

    /// Adds up its [parts](Self::parts) by group and bar. A bar is `None` if the meter does not belong to the group then.
    pub fn sums<G: Ord + Clone>(
        &self,
        groups: &[(Range<LogTime>, G)],
        edges: &[LogTime],
        parts: &[(Range<LogTime>, Bar)],
    ) -> BTreeMap<G, Vec<Option<Bar>>> {
        let first = parts.iter().find(|(_, bar)| bar.increase.is_some()).map(|(it, _)| it.start);
        let since = self.since.or(first).unwrap_or_default();
        let mut sums = BTreeMap::<G, Vec<Option<Bar>>>::new();
        for (times, bar) in parts {
            let next = groups.get(groups.partition_point(|(it, _)| it.end <= times.start));
            let Some((_, group)) = next.filter(|(it, _)| it.start <= times.start) else { continue };
            let due_ms = times.end.min(self.until).since_ms(times.start.max(since));
            if bar.increase.map_or(due_ms >= HOUR_MS, |it| it != 0.0 || due_ms > 0) {
                let bars = sums.entry(group.clone()).or_insert_with(|| vec![None; edges.len() - 1]);
                let sum = &mut bars[edges.partition_point(|it| *it <= times.start) - 1];
                *sum = Some(sum.map_or(*bar, |sum| sum.joined(*bar)));
            }
        }
        sums
    }
}
