//! Why a request failed, as one node tells another.

use drover_core::change::Refusal;
use drover_core::ids::{DeviceId, NodeId};
use drover_core::meta::MetaRefusal;
use drover_core::method::MethodFailure;
use minicbor::{Decode, Encode};

/// Why the asked node did not carry out a request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Failure {
    #[n(0)]
    Refused(#[n(0)] Refusal),
    #[n(1)]
    RefusedByMeta(#[n(0)] MetaRefusal),
    #[n(2)]
    Method(#[n(0)] MethodFailure),
    #[n(3)]
    Invalid {
        #[n(0)]
        field: String,
        #[n(1)]
        problem: String,
    },
    /// Nothing was done: another node leads, or no node does.
    #[n(4)]
    NotLeader {
        #[n(0)]
        leader: Option<NodeId>,
    },
    /// Nothing was done.
    #[n(5)]
    Busy {
        #[n(0)]
        what: String,
    },
    /// Nothing was done.
    #[n(6)]
    Restarted {
        #[n(0)]
        device: DeviceId,
    },
    /// Nothing was done.
    #[n(7)]
    DiskFull {
        #[n(0)]
        node: String,
        #[n(1)]
        free_bytes: u64,
    },
    /// Nothing was done.
    #[n(9)]
    GroupStopped {
        #[n(0)]
        problem: String,
    },
    #[n(10)]
    NotInitialized,
    /// The request may have been carried out or not.
    #[n(11)]
    Unknown,
    /// A read needs a file of history that the node does not have.
    #[n(100)]
    Missing(#[n(0)] Box<super::history::HistoryFile>),
}

#[cfg(test)]
mod tests {
    use drover_core::ids::{Etag, GroupId, Offset, SessionEpoch, ShardCount, ShardId, Version};
    use drover_core::level::{FeatureLevel, LevelRefusal};
    use drover_core::mailbox::FinalStatus;
    use drover_core::membership::MembershipRefusal;

    use super::*;
    use crate::wire::record;
    use crate::wire::request::decode_response;

    fn of_members(refusal: MembershipRefusal) -> Failure {
        Failure::RefusedByMeta(MetaRefusal::Membership(refusal))
    }

    #[test]
    fn every_failure_means_the_same_on_the_other_side() {
        let device: DeviceId = "pump-7".parse().expect("a legal id");
        let module = device.module(&"ai".parse().expect("a legal id"));
        let failures = [
            Failure::Refused(Refusal::DeviceNotFound { device: device.clone() }),
            Failure::Refused(Refusal::DeviceAlreadyExists { device: device.clone() }),
            Failure::Refused(Refusal::DeviceDisabled { device: device.clone() }),
            Failure::Refused(Refusal::ModuleNotFound { module: module.clone() }),
            Failure::Refused(Refusal::ModuleAlreadyExists { module }),
            Failure::Refused(Refusal::TooManyModules { device: device.clone(), limit: 50 }),
            Failure::Refused(Refusal::EtagMismatch { current: Etag::new(3) }),
            Failure::Refused(Refusal::VersionMismatch { current: Version::new(4) }),
            Failure::Refused(Refusal::StaleSession {
                given: SessionEpoch::new(1),
                current: SessionEpoch::new(2),
            }),
            Failure::Refused(Refusal::CredentialsChanged),
            Failure::Refused(Refusal::InvalidTwin { path: "a.b".into(), problem: "deep".into() }),
            Failure::Refused(Refusal::CursorBehind { group: "g".into(), current: Offset::new(9) }),
            Failure::Refused(Refusal::OffsetOutOfRange {
                given: Offset::new(1),
                end: Offset::new(0),
            }),
            Failure::Refused(Refusal::TooManyConsumerGroups { limit: 20 }),
            Failure::Refused(Refusal::MailboxFull { limit: 50 }),
            Failure::Refused(Refusal::MailboxTooLarge { limit_bytes: 9 }),
            Failure::Refused(Refusal::CommandTooLarge { bytes: 9, limit_bytes: 8 }),
            Failure::Refused(Refusal::CommandExpired),
            Failure::Refused(Refusal::CommandExpiryTooFar { latest: "2026".into() }),
            Failure::Refused(Refusal::CommandNotFound { command: "c".into() }),
            Failure::Refused(Refusal::CommandEnded { ending: FinalStatus::DeliveryCountExceeded }),
            Failure::Refused(Refusal::CommandNotLocked),
            Failure::RefusedByMeta(MetaRefusal::AlreadyInitialized { cluster_id: "c".into() }),
            Failure::RefusedByMeta(MetaRefusal::NotInitialized),
            Failure::RefusedByMeta(MetaRefusal::VersionMismatch { expected: 1, current: 2 }),
            Failure::RefusedByMeta(MetaRefusal::TooManyPolicies { limit: 64 }),
            Failure::RefusedByMeta(MetaRefusal::LastAdministrator { name: "p".into() }),
            Failure::RefusedByMeta(MetaRefusal::AuthorityAlreadyExists { name: "a".into() }),
            Failure::RefusedByMeta(MetaRefusal::TooManyAuthorities { limit: 25 }),
            Failure::RefusedByMeta(MetaRefusal::AuthorityIsVerified { name: "a".into() }),
            Failure::Method(MethodFailure::NotConnected),
            Failure::Method(MethodFailure::NotSubscribed),
            Failure::Method(MethodFailure::Moving),
            Failure::Method(MethodFailure::NoResponse),
            Failure::Method(MethodFailure::ConnectionLost),
            Failure::Method(MethodFailure::BadResponse),
            Failure::Method(MethodFailure::TooManyCalls { limit: 16 }),
            Failure::Invalid { field: "f".into(), problem: "p".into() },
            Failure::NotLeader { leader: Some(NodeId::new(3, 1)) },
            Failure::NotLeader { leader: None },
            Failure::Busy { what: "shard 3".into() },
            Failure::Restarted { device },
            Failure::DiskFull { node: "2".into(), free_bytes: 7 },
            Failure::GroupStopped { problem: "corrupt".into() },
            Failure::NotInitialized,
            Failure::Unknown,
        ];
        for failure in failures {
            assert_eq!(record::decode(record::encode(&failure)), Ok(failure));
        }
    }

    #[test]
    fn every_refusal_about_members_means_the_same_on_the_other_side() {
        let node = NodeId::new(7, 2);
        let count = ShardCount::new(16).expect("a legal count");
        let shard = ShardId::new(3, count).expect("a shard of 16");
        let refusals = [
            MembershipRefusal::TokenUnknown,
            MembershipRefusal::TokenUsed { node },
            MembershipRefusal::TokenExpired,
            MembershipRefusal::TooManyTokens { limit: 64 },
            MembershipRefusal::SignerExists,
            MembershipRefusal::NumberTaken { number: 7 },
            MembershipRefusal::AddressTaken { address: "a:1".into() },
            MembershipRefusal::TooManyMembers { limit: 9 },
            MembershipRefusal::MemberNotFound { node },
            MembershipRefusal::TooFewMembers { left: 2, replicas: 3 },
            MembershipRefusal::IsAlive { node },
            MembershipRefusal::LosesQuorum { group: GroupId::Shard(shard), left: 1 },
            MembershipRefusal::StillHolds { node },
            MembershipRefusal::NoSuchMove { shard },
        ];
        for failure in refusals.map(of_members) {
            assert_eq!(record::decode(record::encode(&failure)), Ok(failure));
        }
    }

    #[test]
    fn every_refusal_about_levels_means_the_same_on_the_other_side() {
        let (low, high) = (FeatureLevel::new(1), FeatureLevel::new(2));
        let refusals = [
            MetaRefusal::Level(LevelRefusal::Outdated { supports: low, active: high }),
            MetaRefusal::Level(LevelRefusal::NotDue { level: high }),
            MetaRefusal::Level(LevelRefusal::NotActive { needed: high, active: low }),
            MetaRefusal::Level(LevelRefusal::NoMember { node: NodeId::new(7, 2) }),
            MetaRefusal::InvalidClusterName { limit: 64 },
        ];
        for failure in refusals.map(Failure::RefusedByMeta) {
            assert_eq!(record::decode(record::encode(&failure)), Ok(failure));
        }
    }

    #[test]
    fn a_kind_of_a_newer_node_is_an_unknown_outcome() {
        let unknown = Err::<(), _>((99, "moved to the moon"));
        assert_eq!(decode_response::<()>(record::encode(&unknown)), Err(Failure::Unknown));
        let refusal = Err::<(), _>((0, ("TooFarAway", ())));
        assert_eq!(decode_response::<()>(record::encode(&refusal)), Err(Failure::Unknown));
    }
}
