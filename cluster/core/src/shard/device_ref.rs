//! Names a device in a change that a leader has planned from what it read earlier.

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, GenerationId};
use crate::refusal::Refusal;

/// The device or module that a planned change is for. Another identity may have its id when the change is applied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct DeviceRef {
    #[n(0)]
    pub id: DeviceId,
    /// `None`: any identity with this id.
    #[n(1)]
    pub generation: Option<GenerationId>,
}

impl DeviceRef {
    pub fn new(id: DeviceId, generation: GenerationId) -> Self {
        Self { id, generation: Some(generation) }
    }

    pub fn any(id: DeviceId) -> Self {
        Self { id, generation: None }
    }

    /// Refuses a change if its device was deleted since the plan. `present`: the generation that has the id now.
    pub fn check(&self, present: Option<GenerationId>) -> Result<(), Refusal> {
        if self.generation.is_none() || self.generation == present {
            Ok(())
        } else {
            Err(Refusal::not_found(&self.id))
        }
    }
}
