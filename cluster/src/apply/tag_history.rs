//! Keeps the former tags of a shard's devices. It compares a twin before and after each change, so no operation can forget to.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_core::change::DeviceChange;
use drover_core::device::Device;
use drover_core::document::Object;
use drover_core::ids::{DeviceId, GenerationId, Offset, ShardId};
use drover_core::message::Item;
use drover_core::shard::{Applied, Records};
use drover_core::stream::Stream;
use drover_core::tag_history::{LastState, Moment, TagHistory};

use crate::storage::records::tag_history;
use crate::storage::{Error, Storage, Write};

#[derive(Debug)]
pub(super) struct TagHistories {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    /// Whether the present log entry asks for former tags. Earlier feature levels keep none.
    pub(super) is_asked: bool,
    /// Changed, and not stored yet.
    touched: BTreeMap<(DeviceId, GenerationId), TagHistory>,
}

/// An identity before a change.
pub(super) struct Before {
    generation: GenerationId,
    state: LastState,
}

impl TagHistories {
    pub(super) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> Self {
        Self { storage, shard, is_asked: false, touched: BTreeMap::new() }
    }

    /// `None`: the change leaves no former tags.
    pub(super) fn before(&self, records: &Records, change: &DeviceChange) -> Option<Before> {
        let twin = records.twin.as_ref().filter(|_| self.is_asked && change.facts().twin)?;
        let device = records.device.as_ref()?;
        let state = LastState {
            at: Moment::default(),
            tags: Arc::clone(&twin.tags),
            model_id: device.model_id.clone(),
            start: device.own_start(),
            is_asset: device.asset.is_some(),
        };
        Some(Before { generation: device.generation, state })
    }

    /// Follows a change that was just applied.
    pub(super) fn follow(
        &mut self,
        (id, change): (&DeviceId, &DeviceChange),
        before: Option<Before>,
        (records, applied): (&mut Records, &Applied),
        stream: &Stream,
    ) -> Result<(), Error> {
        if applied.outcome.is_err() {
            return Ok(());
        }
        let ahead = stream.set_back_from.filter(|from| *from > stream.at);
        let now = Moment { offset: stream.next, at: stream.at, ahead };
        let present = records.device.as_ref().map(|device| device.generation);
        if let DeviceChange::ForgetTags(forget) = change {
            if present != Some(forget.0) {
                *self.load(id, forget.0)? = TagHistory::new(id.clone(), forget.0);
            }
        } else if let (DeviceChange::BackdateTags(it), Some(generation)) = (change, present) {
            self.load(id, generation)?.backdate(&it.patch, it.since);
        } else if let Some(Before { generation, state }) = before {
            if present.is_none() {
                self.load(id, generation)?.deleted = Some(Box::new(LastState { at: now, ..state }));
            } else if let Some(tags) = tags_of(records).filter(|tags| *tags != state.tags) {
                // The event of the change has the new tags.
                let is_change =
                    |it: &Item| matches!(it, Item::Event(event) if event.changes_tags());
                let back = applied.appended.iter().rev().position(is_change).map_or(0, |it| it + 1);
                let offset = Offset::new(now.offset.get() - back as u64);
                self.load(id, generation)?.record(&state.tags, &tags, Moment { offset, ..now });
                mark(records, offset);
            }
        } else if let (DeviceChange::Undelete(_), Some(generation), true) =
            (change, present, self.is_asked)
        {
            let history = self.load(id, generation)?;
            if let Some((last, tags)) = history.deleted.take().zip(tags_of(records))
                && last.tags != tags
            {
                history.record(&last.tags, &tags, last.at);
                mark(records, last.at.offset);
            }
        }
        Ok(())
    }

    /// Removes the former tags of all identities that have had these ids.
    pub(super) fn erase(&mut self, devices: &BTreeSet<DeviceId>) -> Result<(), Error> {
        for id in devices {
            for stored in tag_history::of_id(&*self.storage, self.shard, id)? {
                self.touched.entry((id.clone(), stored.generation)).or_insert(stored);
            }
        }
        for history in self.touched.values_mut().filter(|it| devices.contains(&it.device)) {
            history.erase();
        }
        Ok(())
    }

    pub(super) fn take_writes(&mut self) -> impl Iterator<Item = Write> + use<> {
        let (shard, touched) = (self.shard, std::mem::take(&mut self.touched));
        touched.into_values().map(move |history| tag_history::write(shard, &history))
    }

    fn load(&mut self, id: &DeviceId, generation: GenerationId) -> Result<&mut TagHistory, Error> {
        Ok(match self.touched.entry((id.clone(), generation)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                place.insert(tag_history::get(&*self.storage, self.shard, id, generation)?)
            }
        })
    }
}

fn tags_of(records: &Records) -> Option<Arc<Object>> {
    records.twin.as_ref().map(|twin| Arc::clone(&twin.tags))
}

/// Tells the readers of a device's record that it has a history.
fn mark(records: &mut Records, offset: Offset) {
    let marked = records.device.as_ref().map(|it| Device { retagged: Some(offset), ..it.clone() });
    records.device.set(marked);
}
