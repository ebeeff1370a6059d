//! Imports: readings that a person adds to the history of a device.

use minicbor::{Decode, Encode};

use super::telemetry::decode_messages;
use super::{Facts, Operation};
use crate::device::Device;
use crate::encoding::Input;
use crate::ids::{GenerationId, Offset};
use crate::level::FeatureLevel;
use crate::message::Item;
use crate::readings::corrections::{Action, Selection};
use crate::refusal::Refusal;
use crate::shard::payload::Message;
use crate::subject::Subject;

/// Appends messages of [`Source::Imports`](crate::message::Source::Imports), all or none.
///
/// The caller has dropped the readings that were stored when it read `seen`. After another import they may be duplicates, so the
/// change is refused. That includes a copy of this change whose outcome was unknown.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct Import {
    #[n(0)]
    pub seen: ImportVersion,
    #[cbor(n(1), decode_with = "decode_messages")]
    pub messages: Vec<Message>,
    /// It gets the offset of the first message, which has no samples. Apply stores it beside the stream.
    #[n(2)]
    pub correction: Option<Box<(Action, Selection)>>,
}

/// Changes with each import of a device, and when the device is created again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ImportVersion {
    #[n(0)]
    pub generation: GenerationId,
    #[n(1)]
    pub imported: Option<Offset>,
}

impl ImportVersion {
    pub fn of(device: &Device) -> Self {
        Self { generation: device.generation, imported: device.imported }
    }
}

impl Operation for Import {
    type Answer = ();

    fn level(&self) -> FeatureLevel {
        let selection = self.correction.as_deref().map(|(_, selection)| selection);
        let is_later = selection
            .is_some_and(|it| it.results.is_some() || it.reason.is_some() || it.held.is_some());
        if is_later { FeatureLevel::THIRD } else { Self::LEVEL }
    }

    fn facts(&self) -> Facts<'_> {
        Facts::NONE
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if ImportVersion::of(subject.device()?) != self.seen {
            return Err(Refusal::HistoryChanged);
        }
        subject.append_as(Item::Import, &self.messages);
        subject.device_mut().imported = Some(subject.stream.next);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DeviceId, LogTime};
    use crate::operations::{Create, DeviceChange};
    use crate::shard::{Records, Stream, apply_device};
    use crate::testing::spec;

    #[test]
    fn of_two_imports_that_saw_the_same_history_one_is_stored_and_it_is_no_activity() {
        let id: DeviceId = "pump".parse().expect("a legal id");
        let (mut records, mut stream) = (Records::default(), Stream::default());
        let mut apply = |change: DeviceChange| {
            let applied = apply_device(&mut records, &mut stream, &id, &change, LogTime::new(1));
            let device = records.device.as_ref().expect("it exists");
            assert_eq!(device.presence.active, None);
            (applied.outcome.map(|_| applied.appended), ImportVersion::of(device))
        };
        let (_, seen) = apply(Create { generation: GenerationId::new(1), spec: spec() }.into());
        let message = Message(bytes::Bytes::from_static(b"a"));
        let import =
            |seen| Import { seen, messages: vec![message.clone()], correction: None }.into();
        let stored = Ok(vec![Item::Import(message.clone())]);
        let (first, later) = apply(import(seen));
        assert_eq!(first, stored);
        assert_eq!(apply(import(seen)), (Err(Refusal::HistoryChanged), later));
        assert_eq!(apply(import(later)).0, stored);
    }
}
