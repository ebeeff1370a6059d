//! Reads the twin for each message that a route or a rule looks at.
//!
//! Decoding a large twin takes milliseconds, and its device could ask for that with each message of a few bytes (P6). So the last
//! large twins stay decoded, and are used as long as their records are unchanged.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::device::Device;
use drover_core::ids::{DeviceId, GenerationId, Offset, ShardId};
use drover_core::query::fleet::Row;
use drover_core::twin::Twin;
use parking_lot::Mutex;

use crate::storage::records::{deletions, state, tag_history};
use crate::storage::{Error, Storage, Table, keys};
use crate::wire::record;

/// A smaller record is decoded each time.
const LARGE_BYTES: usize = 16 * 1024;
/// A decoded twin can take 14 MB.
const KEPT_MAX: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Twins {
    /// With their records, newest first.
    large: Mutex<VecDeque<(Bytes, Arc<Twin>)>>,
}

/// The records of a device.
pub(crate) struct Records(pub(crate) Device, pub(crate) Arc<Twin>);

impl Records {
    pub(crate) fn row(&self) -> Row<'_> {
        Row { device: &self.0, twin: &self.1 }
    }
}

impl Twins {
    /// The records as they are now, which may be newer than the message. `None`: the device is deleted.
    pub(crate) fn read(
        &self,
        storage: &dyn Storage,
        shard: ShardId,
        device: &DeviceId,
    ) -> Result<Option<Records>, Error> {
        // The identity comes first. Otherwise rules could decide on a new device by the twin of a deleted one with its id.
        let Some(identity) = state::device(storage, shard, device)? else { return Ok(None) };
        Ok(self.twin(storage, shard, device)?.map(|twin| Records(identity, twin)))
    }

    /// The records of an identity with the tags that it had at an offset, even if it is deleted. `None`: the hub knows nothing of it.
    pub(crate) fn read_at(
        &self,
        storage: &dyn Storage,
        shard: ShardId,
        (id, generation): (&DeviceId, GenerationId),
        offset: Offset,
    ) -> Result<Option<Records>, Error> {
        // The twin comes first. The identity then tells whether its tags are too new.
        let twin = self.twin(storage, shard, id)?;
        let device = state::device(storage, shard, id)?.filter(|it| it.generation == generation);
        let present = match device.zip(twin) {
            Some((device, twin)) if device.retagged <= Some(offset) => {
                return Ok(Some(Records(device, twin)));
            }
            present => present,
        };
        let history = tag_history::get(storage, shard, id, generation)?;
        let found = if let Some((device, twin)) = present {
            Some((device, Arc::unwrap_or_clone(twin)))
        } else {
            let mut kept = deletions::of(storage, shard, id)?.into_iter().flatten();
            let kept = kept.find(|it| it.device.generation == generation);
            let last = || Some(history.deleted.as_ref()?.records(id, generation));
            kept.map(|it| (it.device, it.twin.unpack())).or_else(last)
        };
        Ok(found.map(|(device, twin)| {
            let tags = Arc::new(history.at_offset(&twin.tags, offset));
            Records(device, Arc::new(Twin { tags, ..twin }))
        }))
    }

    pub(crate) fn twin(
        &self,
        storage: &dyn Storage,
        shard: ShardId,
        device: &DeviceId,
    ) -> Result<Option<Arc<Twin>>, Error> {
        let record = storage.get(Table::Twin, &keys::device(shard, device))?;
        record.map(|record| self.decode(record)).transpose()
    }

    pub(crate) fn decode(&self, record: Bytes) -> Result<Arc<Twin>, Error> {
        let decode = |record| state::decoded("a twin", record::decode(record)).map(Arc::new);
        if record.len() < LARGE_BYTES {
            return decode(record);
        }
        let mut large = self.large.lock();
        if let Some((_, twin)) = large.iter().find(|(known, _)| *known == record) {
            return Ok(Arc::clone(twin));
        }
        let twin = decode(record.clone())?;
        large.truncate(KEPT_MAX - 1);
        large.push_front((record, Arc::clone(&twin)));
        Ok(twin)
    }
}

#[cfg(test)]
mod tests {
    use drover_core::document::Value;
    use drover_core::documents::{members, text};
    use proptest::prelude::*;

    use super::*;
    use crate::storage::engine::observed::while_replacing;
    use crate::wire::testing;

    #[test]
    fn a_new_device_never_has_the_twin_of_a_deleted_one() {
        let pump: DeviceId = "pump".parse().expect("a legal id");
        let all = while_replacing(0, |storage| {
            Twins::default().read(storage, ShardId::FIRST, &pump).expect("readable")
        });
        for records in all {
            let Records(device, twin) = records.expect("a device");
            let is_former = device.generation.get() == 1;
            assert!(is_former || twin.tags.get("floor") == Some(&Value::Integer(2)));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4))]
        #[test]
        fn a_large_twin_is_decoded_again_only_when_it_has_changed(twin in testing::twin()) {
            let twins = Twins::default();
            let read = |letter: &str| {
                let tags = members([("a", text(letter.repeat(LARGE_BYTES)))]).into();
                let twin = Twin { tags, ..twin.clone() };
                let decoded = twins.decode(record::encode(&twin)).expect("a twin");
                assert_eq!(decoded.tags, twin.tags);
                decoded
            };
            prop_assert!(Arc::ptr_eq(&read("a"), &read("a")));
            for letter in ["b", "c", "d"] {
                read(letter);
            }
            prop_assert_eq!(twins.large.lock().len(), KEPT_MAX);
        }
    }
}
