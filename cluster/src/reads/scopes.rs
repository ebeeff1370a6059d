//! The read that says which identities a scope covers.

use drover_core::definitions::Scope;
use drover_core::ids::{DeviceId, GenerationId};
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::{at_length, state};

/// For each identity of one shard: its generation, if it exists and the scope covers it.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Covered {
    #[n(0)]
    pub(crate) scope: Scope,
    #[n(1)]
    pub(crate) identities: Vec<DeviceId>,
}

impl Read for Covered {
    type Answer = Vec<Option<GenerationId>>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let generation = |id: &DeviceId| -> Result<_, ReadError> {
            if !state::is_covered(view.store, view.shard, &self.scope, id)? {
                return Ok(None);
            }
            Ok(state::device(view.store, view.shard, id)?.map(|device| device.generation))
        };
        let all = || self.identities.iter().map(generation).collect();
        if self.identities.len() == 1 { all() } else { at_length(all) }
    }
}
