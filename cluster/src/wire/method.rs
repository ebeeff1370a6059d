//! Calls of direct methods between nodes, and their results.

use bytes::Bytes;
use drover_core::ids::{CallId, DeviceId, GenerationId, SessionEpoch};
use drover_core::method::{CallReport, MethodName};
use minicbor::{Decode, Encode};

/// A back end's call, on its way to the leader of the device's shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Invoke {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub name: MethodName,
    /// JSON text.
    #[cbor(n(2), with = "drover_core::encoding::bytes")]
    pub payload: Bytes,
    /// How long to wait for the device to connect, and from then on for its answer.
    #[n(3)]
    pub connect_ms: u32,
    #[n(4)]
    pub response_ms: u32,
    /// `None`: the call is for any identity with this id.
    #[n(5)]
    pub generation: Option<GenerationId>,
}

/// The result of a call, reported by the node of the device's connection.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Reported {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub epoch: SessionEpoch,
    #[n(2)]
    pub call: CallId,
    #[n(3)]
    pub report: CallReport,
}
