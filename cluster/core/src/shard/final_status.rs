//! The ways in which a command can end. Commands, events, feedback and refusals all name them.

use std::fmt;

use minicbor::{Decode, Encode};

/// How a command ended. It ends once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum FinalStatus {
    #[n(0)]
    Completed,
    #[n(1)]
    Rejected,
    #[n(2)]
    Expired,
    /// It was never completed: it used up its deliveries, or its time ran out after its handover.
    #[n(3)]
    DeliveryCountExceeded,
    #[n(4)]
    Purged,
    #[n(5)]
    Cancelled,
    #[n(6)]
    Superseded,
}

/// What the sender of a command for a typed device learns besides its [`FinalStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Remark {
    /// It has left the hub. Nothing shows whether the device has run it.
    #[n(0)]
    Unconfirmed,
    /// Why it was rejected.
    #[n(1)]
    Reason(#[n(0)] String),
    /// It waits in the queue of a receiver that drops it at its expiry. No ended command has this remark.
    #[n(2)]
    Forwarded,
}

impl FinalStatus {
    pub const ALL: [Self; 7] = [
        Self::Completed,
        Self::Rejected,
        Self::Expired,
        Self::DeliveryCountExceeded,
        Self::Purged,
        Self::Cancelled,
        Self::Superseded,
    ];
}

impl fmt::Display for FinalStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Completed => "completed",
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::DeliveryCountExceeded => "dead, its deliveries are used up",
            Self::Purged => "purged",
            Self::Cancelled => "cancelled",
            Self::Superseded => "superseded",
        })
    }
}
