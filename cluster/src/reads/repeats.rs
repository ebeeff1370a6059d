//! The read that precedes messages whose samples may be repeats.

use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::repeats::SentSamples;
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::repeats::sent_samples;

/// The samples from `first` through `last` in a device's last messages, and the newest time of any sample there.
#[derive(Debug, Encode, Decode)]
pub(crate) struct FindSent {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) first: LogTime,
    #[n(2)]
    pub(crate) last: LogTime,
}

impl Read for FindSent {
    type Answer = (SentSamples, LogTime);

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(sent_samples(view.store, view.shard, &self.device, &(self.first..=self.last))?)
    }
}
