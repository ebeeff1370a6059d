//! The former tags of a device, so that its past is judged by the tags that it had then (decision 130).
//!
//! Each tag has its own list of former values, so one that changes often displaces no other. The present tags are in the twin.
//! Routes read the lists by offset. Scopes and consumption read them by time, where a correction can date a change back.

mod arrival;
mod leaves;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use minicbor::{Decode, Encode};

pub use self::arrival::{Tagged, arrival};
use self::leaves::{Path, filled, leaves, tree};
use crate::alarm::Alarm;
use crate::device::{Authentication, Device, DeviceSpec, Status};
use crate::document::{Object, Value, json_size_of};
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{DeviceId, GenerationId, LogTime, Offset};
use crate::twin::Twin;

/// The former values of one tag, and the removed tags of one device.
const FORMER_MAX: usize = 256;
/// The former values of one device.
const HISTORY_BYTES_MAX: usize = 64 * 1024;
/// The approximate size of a former value's offset and time.
const MOMENT_BYTES: usize = 24;

/// A place in the stream of a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Moment {
    #[n(0)]
    pub offset: Offset,
    #[n(1)]
    pub at: LogTime,
    /// As in [`HistoryCutoff`].
    #[n(2)]
    pub ahead: Option<LogTime>,
}

/// The former tags of one identity. Another one with the same id has its own.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TagHistory {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub generation: GenerationId,
    /// The oldest first. No list is empty.
    #[n(2)]
    former: BTreeMap<Path, Vec<FormerValue>>,
    #[n(3)]
    pub deleted: Option<Box<LastState>>,
}

/// An identity at its deletion.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LastState {
    /// The place after its last event.
    #[n(0)]
    pub at: Moment,
    #[cbor(n(1), with = "crate::encoding::arc")]
    pub tags: Arc<Object>,
    #[n(2)]
    pub model_id: Option<Box<str>>,
    #[n(3)]
    pub start: HistoryCutoff,
    #[n(4)]
    pub is_asset: bool,
}

/// A time in which the tags did not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    pub times: Range<LogTime>,
    /// Includes the first values of tags that were added later.
    pub tags: Arc<Object>,
    /// Without those.
    pub written: Arc<Object>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct FormerValue {
    #[n(0)]
    held: Held,
    /// The event that replaced it.
    #[n(1)]
    until: Moment,
    /// An earlier end, from a correction.
    #[n(2)]
    corrected: Option<Moment>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
enum Held {
    #[n(0)]
    Absent,
    /// A limit or an erasure has removed the value. It reads as null, which no tag can be.
    #[n(1)]
    Forgotten,
    #[n(2)]
    Value(#[n(0)] Value),
}

impl Moment {
    /// Hides the past before this moment.
    pub fn start(self) -> HistoryCutoff {
        // The first offset would hide nothing.
        let offset = self.offset.max(Offset::new(1));
        HistoryCutoff { offset, at: self.at, ahead: self.ahead, ..HistoryCutoff::default() }
    }
}

impl LastState {
    /// Records for a condition on the deleted identity. They have its id and its last tags, and no properties.
    pub fn records(&self, id: &DeviceId, generation: GenerationId) -> (Device, Twin) {
        let (status, authentication, none) = (Status::Disabled, Authentication::None, Object::new);
        let spec = DeviceSpec {
            status,
            status_reason: None,
            authentication,
            tags: none(),
            desired: none(),
        };
        let device = Device::new(id.clone(), generation, &spec, 0, self.at.at);
        let twin =
            Twin::new(device.etag, &spec.tags, &spec.desired, self.at.at).expect("it is empty");
        (device, Twin { tags: Arc::clone(&self.tags), ..twin })
    }
}

impl FormerValue {
    fn end(&self) -> Moment {
        self.corrected.unwrap_or(self.until)
    }

    /// Whether the tag was missing, and no correction says until when.
    fn is_gap(&self) -> bool {
        self.held == Held::Absent && self.corrected.is_none()
    }
}

impl TagHistory {
    pub fn new(device: DeviceId, generation: GenerationId) -> Self {
        Self { device, generation, former: BTreeMap::new(), deleted: None }
    }

    pub fn is_empty(&self) -> bool {
        self.former.is_empty() && self.deleted.is_none()
    }

    /// Adds a change of the tags.
    pub fn record(&mut self, before: &Object, after: &Object, until: Moment) {
        let (before, after) = (leaves(before), leaves(after));
        for path in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            if before.get(path) != after.get(path) {
                let held = before.get(path).cloned().map_or(Held::Absent, Held::Value);
                let list = self.former.entry(path.clone()).or_default();
                list.push(FormerValue { held, until, corrected: None });
                if list.len() > FORMER_MAX {
                    forget_oldest(list);
                }
            }
        }
        let removed = self.former.iter().filter(|(path, _)| !after.contains_key(*path));
        let removed: BTreeSet<_> =
            removed.map(|(path, list)| (list.last().map(|it| it.until), path.clone())).collect();
        for (_, path) in removed.into_iter().rev().skip(FORMER_MAX) {
            self.former.remove(&path);
        }
        while self.former.values().map(|list| weight(list)).sum::<usize>() > HISTORY_BYTES_MAX
            && let Some(list) = self.former.values_mut().max_by_key(|list| weight(list))
        {
            forget_oldest(list);
        }
    }

    /// Makes the present values of the tags in a patch count from an earlier moment on.
    pub fn backdate(&mut self, patch: &Object, since: Moment) {
        let named = leaves(patch);
        for (path, list) in &mut self.former {
            if named.keys().any(|it| it.starts_with(path) || path.starts_with(it)) {
                let mut offset = since.offset;
                for former in list.iter_mut().filter(|it| it.end().at > since.at) {
                    // The offset of a time before the stream's first item is too high.
                    offset = offset.min(former.end().offset);
                    former.corrected = Some(Moment { offset, ..since });
                }
            }
        }
    }

    /// Removes all values. A present device keeps the last change of each tag, which hides the alarms and commands of a former customer.
    pub fn erase(&mut self) {
        if self.deleted.take().is_some() {
            self.former.clear();
        }
        self.former.retain(|_, list| !list.iter().all(FormerValue::is_gap));
        for list in self.former.values_mut() {
            *list = list
                .pop()
                .map(|it| FormerValue { held: Held::Forgotten, ..it })
                .into_iter()
                .collect();
        }
    }

    /// The tags when an item was stored. `present` must not be newer than this history.
    pub fn at_offset(&self, present: &Object, offset: Offset) -> Object {
        self.rewind(present, |list| Some(&list.iter().find(|it| it.until.offset > offset)?.held))
    }

    /// The tags by time, the oldest first and without gaps. `present` must not be newer than this history.
    pub fn periods(&self, present: &Object) -> Vec<Period> {
        let ends = self.former.values().flatten().map(|it| it.end().at);
        let ends: BTreeSet<_> = ends.chain([LogTime::new(u64::MAX)]).collect();
        let (mut periods, mut from) = (Vec::<Period>::new(), LogTime::default());
        for end in ends.into_iter().filter(|end| *end > LogTime::default()) {
            let [tags, written] = self.dated(present, |it| it.at >= end).map(Arc::new);
            match periods.last_mut().filter(|last| last.written == written && last.tags == tags) {
                Some(last) => last.times.end = end,
                None => periods.push(Period { times: from..end, tags, written }),
            }
            from = end;
        }
        periods
    }

    /// The tags when an alarm was raised. A change after `now` is from a clock that was ahead, so it came earlier.
    pub fn at_raise(&self, present: &Object, alarm: &Alarm, now: LogTime) -> Object {
        let is_later = |end: Moment| match alarm.early_cause {
            Some(cause) => end.offset > cause,
            None => alarm.raised < end.at && end.at <= now,
        };
        let [tags, _] = self.dated(present, is_later);
        tags
    }

    /// The tags before the changes that `is_later` chooses: with the first values of missing ones, and without them.
    fn dated(&self, present: &Object, is_later: impl Fn(Moment) -> bool) -> [Object; 2] {
        let holds = |it: &&FormerValue| is_later(it.end());
        let written = self.rewind(present, |list| Some(&list.iter().find(holds)?.held));
        let first = self.rewind(present, |list| {
            Some(&list.iter().skip_while(|it| it.is_gap()).find(holds)?.held)
        });
        [filled(written.clone(), &first), written]
    }

    /// The moments at which a tag has replaced a value, and that of the deletion. A scope may begin at each.
    pub fn moves(&self) -> BTreeSet<Moment> {
        let former = self.former.values().flat_map(|list| list.iter().skip_while(|it| it.is_gap()));
        former.map(FormerValue::end).chain(self.deleted.as_ref().map(|last| last.at)).collect()
    }

    /// The present tags with the former values that `pick` chooses.
    fn rewind<'a>(
        &'a self,
        present: &Object,
        pick: impl Fn(&'a [FormerValue]) -> Option<&'a Held>,
    ) -> Object {
        let mut all = leaves(present);
        for (path, list) in &self.former {
            match pick(list) {
                None => None,
                Some(Held::Absent) => all.remove(path),
                Some(Held::Forgotten) => all.insert(path.clone(), Value::Null),
                Some(Held::Value(value)) => all.insert(path.clone(), value.clone()),
            };
        }
        tree(all)
    }
}

/// The bytes that [`forget_oldest`] can free.
fn weight(list: &[FormerValue]) -> usize {
    let size =
        |it: &FormerValue| if let Held::Value(value) = &it.held { json_size_of(value) } else { 0 };
    list.iter().map(size).sum::<usize>() + MOMENT_BYTES * (list.len() - 1)
}

/// Joins the two oldest values into an unknown one. So no scope and no site gets the time of another.
fn forget_oldest(list: &mut Vec<FormerValue>) {
    if list.len() > 1 {
        list.remove(0);
    }
    list[0].held = Held::Forgotten;
}
