//! The read that precedes messages whose samples may be repeats.

use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::import::Times;
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::repeats::{Sent, sent_samples};

/// The samples from `first` through `last` in a device's last messages.
#[derive(Debug, Encode, Decode)]
pub(crate) struct FindSent {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) first: LogTime,
    #[n(2)]
    pub(crate) last: LogTime,
    /// For a second read, if the first has found that messages are missing: the readings that the others do not have.
    #[n(3)]
    pub(crate) unknown: Option<Times>,
}

impl Read for FindSent {
    type Answer = Sent;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let Self { device, first, last, unknown } = self;
        Ok(sent_samples(view.store, view.shard, device, &(*first..=*last), unknown.as_ref())?)
    }
}
