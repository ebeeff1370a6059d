//! The records of changes that a restore must not undo (decision 135).

use minicbor::{Decode, Encode};

use super::Record;
use crate::definitions::Kind;

/// The part of a record's target that it has changed. A restore replays them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum Aspect {
    /// A definition that grants access. A new one counts too: it may replace another, or bar a device.
    #[n(0)]
    Definition(#[n(0)] Kind),
    /// The status and the credential of a device or a module.
    #[n(1)]
    Credential,
    #[n(2)]
    HistoryCutoff,
    /// Which identity has the id, if any.
    #[n(3)]
    Identity,
    #[n(4)]
    Erasure,
}

impl Aspect {
    /// `None`: the change revokes nothing.
    pub fn of(record: &Record) -> Option<Self> {
        match record.action.split_once('.')? {
            ("device", "update") => Some(Self::Credential),
            ("device", "set-history-cutoff") => Some(Self::HistoryCutoff),
            ("device", "delete" | "undelete") => Some(Self::Identity),
            ("device", "erase") => Some(Self::Erasure),
            (noun, "create" | "update" | "delete") => Self::of_kind(Kind::from_name(noun)?),
            _ => None,
        }
    }

    pub fn of_kind(kind: Kind) -> Option<Self> {
        const GRANTING: [Kind; 10] = [
            Kind::Policy,
            Kind::User,
            Kind::IdentityProvider,
            Kind::MqttUser,
            Kind::Authority,
            Kind::Issuer,
            Kind::SigningKey,
            Kind::LinkedHub,
            Kind::Enrollment,
            Kind::EnrollmentGroup,
        ];
        GRANTING.contains(&kind).then_some(Self::Definition(kind))
    }
}
