//! The tree of assets over time, from the versions of their definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::definitions::{Asset, Selector};
use crate::document::Object;
use crate::ids::{DeviceId, LogTime};
use crate::readings::rollup::HOUR_MS;

/// A move changes two assets, in either order.
const MOVE_MS: u64 = HOUR_MS;

/// The name of an asset, and its definition from a time on. `None`: it was deleted then.
pub type AssetVersion = (DeviceId, LogTime, Option<Asset>);
/// An asset, and a time in which it has a member.
type Link = (DeviceId, Range<LogTime>);

/// The default has no assets.
#[derive(Debug, Default)]
pub struct Tree {
    named: BTreeMap<DeviceId, Vec<Link>>,
    /// By the text of the condition.
    selected: BTreeMap<String, (Selector, Vec<Link>)>,
}

/// Each asset above a device, with its member that leads to the device.
#[derive(Debug, Default)]
pub struct Place(BTreeSet<(DeviceId, DeviceId)>);

impl Place {
    pub fn assets(&self) -> BTreeSet<&str> {
        self.0.iter().map(|(asset, _)| asset.as_str()).collect()
    }

    /// The members of an asset that lead to the device, which may be one of them. Without an asset: the assets at the top.
    pub fn below(&self, asset: Option<&str>) -> BTreeSet<&str> {
        let members =
            self.0.iter().filter(|(it, _)| asset.is_none_or(|asset| it.as_str() == asset));
        let members: BTreeSet<_> = members.map(|(_, member)| member.as_str()).collect();
        if asset.is_some() { members } else { &self.assets() - &members }
    }
}

impl Tree {
    pub fn new(mut versions: Vec<AssetVersion>) -> Self {
        versions.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
        let mut tree = Self::default();
        for (place, (name, from, asset)) in versions.iter().enumerate() {
            let Some(asset) = asset else { continue };
            let next = versions.get(place + 1).filter(|next| next.0 == *name);
            let until = next.map_or(LogTime::new(u64::MAX), |next| next.1);
            let add = |links: &mut Vec<Link>| match links.last_mut() {
                Some((last, times)) if *last == *name && times.end >= *from => times.end = until,
                _ => links.push((name.clone(), *from..until)),
            };
            for id in asset.ids() {
                add(tree.named.entry(id.clone()).or_default());
            }
            for selector in asset.selectors() {
                let entry = tree.selected.entry(selector.text().to_owned());
                add(&mut entry.or_insert_with(|| (selector.clone(), Vec::new())).1);
            }
        }
        tree
    }

    /// Where a device with these tags was during a period, without gaps. `since`: as in [`covering`].
    pub fn places(
        &self,
        device: &DeviceId,
        tags: &Object,
        since: LogTime,
        times: &Range<LogTime>,
    ) -> Vec<(Range<LogTime>, Place)> {
        let named = |id: &DeviceId| self.named.get(id).cloned().unwrap_or_default();
        let (row, mut own) = (Selector::row(device, tags), named(device));
        for (_, links) in self.selected.values().filter(|(it, _)| it.matches(&row)) {
            own.extend_from_slice(links);
        }
        let mut parents = BTreeMap::<DeviceId, Vec<Link>>::new();
        let mut left = vec![(device.clone(), covering(own, since))];
        while let Some((member, links)) = left.pop() {
            let new = links.iter().filter(|(asset, _)| !parents.contains_key(asset));
            left.extend(new.map(|(it, _)| (it.clone(), covering(named(it), LogTime::default()))));
            parents.insert(member, links);
        }
        let place = |at: LogTime| {
            let (mut found, mut left) = (BTreeSet::new(), vec![device]);
            while let Some(member) = left.pop() {
                for (asset, times) in &parents[member] {
                    if times.contains(&at) && found.insert((asset.clone(), member.clone())) {
                        left.push(asset);
                    }
                }
            }
            Place(found)
        };
        let changes = parents.values().flatten().flat_map(|(_, it)| [it.start, it.end]);
        divided(times, changes).into_iter().map(|it| (it.clone(), place(it.start))).collect()
    }
}

/// Like the first value of a tag, a membership also covers the time before it, unless the member has come from another asset.
/// A device that has replaced another at `since` takes its place only from then on.
fn covering(mut links: Vec<Link>, since: LogTime) -> Vec<Link> {
    let first = links.iter().map(|(_, it)| it.start).min();
    let has_left = links.iter().map(|(_, it)| it.end).min().unwrap_or_default();
    for (_, times) in &mut links {
        if Some(times.start) == first || times.start.plus_ms(MOVE_MS) < has_left {
            times.start = if times.start < since { LogTime::default() } else { since };
        }
    }
    links
}

/// The parts of a period between those of the cuts that are within it.
pub fn divided(times: &Range<LogTime>, cuts: impl Iterator<Item = LogTime>) -> Vec<Range<LogTime>> {
    let cuts: BTreeSet<_> = cuts.filter(|at| times.contains(at)).chain([times.start]).collect();
    let ends = cuts.iter().copied().skip(1).chain([times.end]);
    cuts.iter().zip(ends).map(|(start, end)| *start..end).collect()
}
