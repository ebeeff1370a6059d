//! The changes of membership that the meta group replicates.

use std::collections::BTreeMap;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use super::{Departure, JoinToken, Rotation, Signer};
use crate::ids::{NodeId, ReplicaId, ShardId, StoreId};
use crate::level::FeatureLevel;
use crate::meta::Member;

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum MembershipChange {
    #[n(0)]
    SetSigner(#[n(0)] Signer),
    #[n(1)]
    AddToken {
        #[n(0)]
        id: String,
        #[n(1)]
        token: JoinToken,
    },
    #[n(2)]
    Join(#[n(0)] Joining),
    /// Notes which store a member has. The first one counts.
    #[n(3)]
    Bind {
        #[n(0)]
        node: NodeId,
        #[n(1)]
        store: StoreId,
    },
    /// The failure domain of a member, as its configuration names it.
    #[n(4)]
    SetZone {
        #[n(0)]
        node: NodeId,
        #[n(1)]
        zone: String,
    },
    /// The wanted number of replicas per shard, as far as there are nodes for them.
    #[n(5)]
    SetReplicas(#[n(0)] u8),
    #[n(6)]
    Depart {
        #[n(0)]
        node: NodeId,
        #[n(1)]
        departure: Departure,
    },
    /// Ends a departure.
    #[n(7)]
    Return {
        #[n(0)]
        node: NodeId,
    },
    /// Ends a removal: the node holds no replicas any more and stops being a member.
    #[n(8)]
    Forget {
        #[n(0)]
        node: NodeId,
    },
    /// Refused unless the state has the version that the plan was made from.
    #[n(9)]
    PlanMoves {
        #[n(0)]
        expected_version: u64,
        #[n(1)]
        moves: Vec<PlannedMove>,
    },
    /// The shard's group has the voters that the move was to give it, or, after a cancelled move, the former ones.
    #[n(10)]
    EndMove {
        #[n(0)]
        shard: ShardId,
        #[n(1)]
        id: u64,
    },
    #[n(11)]
    PauseMoves(#[n(0)] bool),
    /// Cancels the moves that are not done yet, and pauses. Rebuilds and moves from a removed node are only paused.
    #[n(12)]
    CancelMoves,
    /// The data of a replica cannot be trusted: it starts again, empty, on the same node.
    #[n(13)]
    Rebuild {
        #[n(0)]
        shard: ShardId,
        #[n(1)]
        replica: ReplicaId,
    },
    /// A majority is lost for good: this node continues alone, with the data that it has. Only the operator makes this change, at a
    /// stopped node.
    #[n(14)]
    Recover {
        #[n(0)]
        survivor: NodeId,
    },
    /// The shards from this one on are to leave their group, and become one of their own.
    #[n(15)]
    PlanSplit {
        #[n(0)]
        at: ShardId,
    },
    /// The new group has a leader, so a majority of its replicas has its records.
    #[n(16)]
    EndSplit {
        #[n(0)]
        at: ShardId,
    },
    /// Follows [`Self::Recover`]. The survivor's replicas may be ahead of this state about splits, or behind it: their groups count.
    #[n(17)]
    Regroup {
        /// The first shard of each group, with the incarnation of the survivor's replica.
        #[n(0)]
        groups: BTreeMap<ShardId, u16>,
    },
    /// The new addresses of a member. They may still be recorded for another member, because nodes can swap addresses.
    #[n(140)]
    SetAddress {
        #[n(0)]
        node: NodeId,
        #[n(1)]
        peer: String,
        #[n(2)]
        admin: String,
    },
    /// Replaces the hub's CA. The previous one stays trusted.
    #[n(141)]
    RotateCa(#[n(0)] Signer, #[n(1)] Rotation),
    /// A member has stored the CA with this certificate, and has renewed its own certificates with it.
    #[n(142)]
    AdoptCa {
        #[n(0)]
        node: NodeId,
        #[cbor(n(1), with = "crate::encoding::bytes")]
        certificate: Bytes,
    },
    /// Ends the trust in the previous CA.
    #[n(143)]
    FinishCaRotation,
}

/// The request of a node that joins.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Joining {
    #[n(0)]
    pub token: String,
    /// `None`: the next free one.
    #[n(1)]
    pub number: Option<u32>,
    /// SHA-256 of its public key.
    #[cbor(n(2), with = "crate::encoding::bytes")]
    pub key_digest: Bytes,
    #[n(3)]
    pub member: Member,
    #[n(4)]
    pub supports: FeatureLevel,
    /// A member that was at the same address and does not answer any more. It is removed.
    #[n(5)]
    pub replaces: Option<NodeId>,
}

/// A move that is to become part of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct PlannedMove {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub from: Option<NodeId>,
    #[n(2)]
    pub to: NodeId,
}
