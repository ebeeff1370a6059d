//! Candidates: what the leader of a shard tells a campaign about a device.

use minicbor::{Decode, Encode};

use super::action::Updates;
use super::dialect::{self, Dialect};
use super::gate::Observed;
use super::window;
use crate::device::{self, Device};
use crate::ids::{DeviceId, GenerationId};
use crate::twin::Twin;

/// A device that matches a campaign's condition or is a part of it.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Candidate {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub matches: bool,
    #[n(2)]
    pub is_enabled: bool,
    #[n(3)]
    pub version: Option<String>,
    #[n(4)]
    pub hardware: Option<String>,
    #[n(5)]
    pub zone: Option<String>,
    #[n(6)]
    pub dialect: Dialect,
    #[n(7)]
    pub updates: Updates,
    /// Empty if the gate does not observe the device.
    #[n(8)]
    pub observed: Observed,
    #[n(9)]
    pub generation: GenerationId,
}

impl Candidate {
    pub fn new(device: &Device, twin: &Twin, matches: bool) -> Self {
        Self {
            device: device.id.clone(),
            matches,
            is_enabled: device.status == device::Status::Enabled,
            version: dialect::version(&twin.reported.properties),
            hardware: dialect::hardware(twin),
            zone: window::zone(twin),
            dialect: Dialect::of(twin),
            updates: twin.updates.clone().unwrap_or_default(),
            observed: Observed::default(),
            generation: device.generation,
        }
    }
}
