//! The read that precedes messages whose samples may be repeats.

use drover_core::ids::{DeviceId, SessionEpoch};
use drover_core::readings::repeats::Sought;
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::repeats::{Question, Sent, Shortcuts, Unknown, sent_samples};
use crate::storage::state;
use crate::wire::request::Failure;

/// The last values that a device has sent with these times and names.
#[derive(Debug, Encode, Decode)]
pub(crate) struct FindSent {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) sought: Sought,
    /// For a second read, if the first asks for it: the readings that no message has.
    #[n(2)]
    pub(crate) unknown: Option<Unknown>,
    /// The connection that asks.
    #[n(3)]
    pub(crate) epoch: Option<SessionEpoch>,
}

impl Read for FindSent {
    type Answer = Sent;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let ShardView { store, shard, deadline, .. } = *view;
        // This is read before the record, which says whether the device has imports.
        let end = state::stream(store, shard)?.next;
        // Apply refuses the messages of a deleted device, each kind of sender in its own way.
        let Some(device) = state::device(store, shard, &self.device)? else {
            return Ok(Sent { end, ..Sent::default() });
        };
        let (sought, unknown) = (&self.sought, self.unknown.as_ref());
        let question = Question { device: &device, epoch: self.epoch, sought, unknown, deadline };
        let sent = sent_samples(store, shard, &view.shared.state::<Shortcuts>(), &question)?;
        let busy = || Failure::Busy { what: "the search for repeats".to_owned() };
        Ok(Sent { end, ..sent.ok_or_else(|| ReadError::Failed(busy()))? })
    }
}
