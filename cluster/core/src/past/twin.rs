//! The past of a twin. Versions grow by one with each write, apart from the jumps of restores, so a missing event is noticed.

use super::PastTwin;
use super::partial::{Members, Touched};
use crate::document::Object;
use crate::event::{TwinChange, Written};
use crate::ids::{LogTime, Version};
use crate::restore::Jumps;
use crate::twin::{Section, Twin, TwinUpdate};

/// The later writes of the twin.
#[derive(Debug, Default)]
pub(super) struct TwinRewind {
    tags: Touched,
    desired: Touched,
    reported: Touched,
    /// Of the whole twin, of the desired and of the reported properties.
    versions: [Versions; 3],
}

/// The versions after the first and after the last write.
#[derive(Debug, Default, Clone, Copy)]
struct Versions {
    written: Option<(Version, Version)>,
    count: u64,
}

impl Versions {
    fn take(&mut self, version: Version) {
        self.written = Some((self.written.map_or(version, |(first, _)| first), version));
        self.count += 1;
    }

    /// The version of the last write before all these, which must lead to `last`.
    fn before(self, last: Version, jumps: &Jumps) -> Option<Version> {
        let last = write_before(last.next(), jumps)?;
        let Some((first, newest)) = self.written else { return Some(last) };
        let is_whole = jumps.rank(first.get()) + self.count == jumps.rank(newest.next().get());
        write_before(first, jumps).filter(|_| is_whole && newest == last)
    }
}

/// The highest version below this one that a write has made.
fn write_before(version: Version, jumps: &Jumps) -> Option<Version> {
    Some(Version::new(jumps.select(jumps.rank(version.get()).checked_sub(1)?)))
}

impl TwinRewind {
    /// Leaves out what is newer than `now`, the twin as it was read.
    pub(super) fn take(&mut self, change: &TwinChange, now: Option<&Twin>) {
        let [whole, desired, reported] = &mut self.versions;
        if let Some(written) = &change.reported {
            if now.is_none_or(|now| written.version <= now.reported.version) {
                reported.take(written.version);
                self.reported.write(change.mode, &written.properties);
            }
            return;
        }
        if now.is_some_and(|now| change.version > now.version) {
            return;
        }
        whole.take(change.version);
        if let Some(tags) = &change.tags {
            self.tags.write(change.mode, tags);
        }
        if let Some(written) = &change.desired {
            desired.take(written.version);
            self.desired.write(change.mode, &written.properties);
        }
    }

    /// `first`: the twin at its creation, if that is known. `changes`: the earlier ones, in order. `last`: the twin after all changes.
    /// `None`: changes are missing.
    pub(super) fn tell(
        &self,
        first: Option<&Twin>,
        changes: &[&TwinChange],
        last: &Twin,
        at: LogTime,
        unknown: &mut Vec<String>,
    ) -> Option<PastTwin> {
        let [whole, desired, reported] = self.versions;
        let [whole_jumps, desired_jumps, reported_jumps] =
            last.jumps.as_deref().map_or([Jumps::NONE; 3], <[Jumps; 3]>::each_ref);
        let version = whole.before(last.version, whole_jumps)?;
        let desired_version = desired.before(last.desired.version, desired_jumps)?;
        let reported_version = reported.before(last.reported.version, reported_jumps)?;
        let is_changed = |versions: Versions, section: &Section| {
            versions.written.is_none() && section.metadata.updated > at
        };
        if is_changed(desired, &last.desired) || is_changed(reported, &last.reported) {
            return None;
        }
        let (of_back_ends, of_device): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.reported.is_none());
        let number = |change: &TwinChange| Some(change.version);
        let base = first.map(|first| (first, first.version));
        let (base, written) = unbroken(&of_back_ends, version, whole_jumps, number, base);
        let tags = written.iter().filter_map(|change| Some((change.mode, change.tags.as_ref()?)));
        let tags = members(base.map(|base| &*base.tags), tags);
        let desired = written.iter().filter_map(|change| section(change, change.desired.as_ref()));
        let desired = members(base.map(|base| &base.desired.properties), desired);
        let number = |change: &TwinChange| change.reported.as_ref().map(|written| written.version);
        let base = first.map(|first| (first, first.reported.version));
        let (base, written) = unbroken(&of_device, reported_version, reported_jumps, number, base);
        let reported =
            written.iter().filter_map(|change| section(change, change.reported.as_ref()));
        let reported = members(base.map(|base| &base.reported.properties), reported);
        let mut known = |path, mut members: Members, last: &Object, touched| {
            members.fill(last, touched);
            members.into_object(path, unknown)
        };
        Some(PastTwin {
            version,
            tags: known("tags", tags, &last.tags, &self.tags),
            desired: known("properties.desired", desired, &last.desired.properties, &self.desired),
            desired_version,
            reported: known(
                "properties.reported",
                reported,
                &last.reported.properties,
                &self.reported,
            ),
            reported_version,
        })
    }
}

fn section<'a>(
    change: &TwinChange,
    written: Option<&'a Written>,
) -> Option<(TwinUpdate, &'a Object)> {
    written.map(|written| (change.mode, &written.properties))
}

/// The members that are known from these writes. `base`: the object before them, if it is known.
fn members<'a>(
    base: Option<&Object>,
    writes: impl Iterator<Item = (TwinUpdate, &'a Object)>,
) -> Members {
    let mut members = base.map(Members::of).unwrap_or_default();
    writes.for_each(|(mode, properties)| members.write(mode, properties));
    members
}

/// The newest changes that lead to version `last` without a gap. With `first`, the first twin and its version, if they begin there.
fn unbroken<'a, 'b>(
    changes: &'a [&'b TwinChange],
    last: Version,
    jumps: &Jumps,
    version: impl Fn(&TwinChange) -> Option<Version>,
    first: Option<(&'b Twin, Version)>,
) -> (Option<&'b Twin>, &'a [&'b TwinChange]) {
    let (mut expected, mut from) = (last, changes.len());
    while from > 0 && version(changes[from - 1]) == Some(expected) {
        expected = write_before(expected, jumps).unwrap_or_default();
        from -= 1;
    }
    let first = first.filter(|(_, version)| *version == expected);
    (first.map(|(first, _)| first), &changes[from..])
}
