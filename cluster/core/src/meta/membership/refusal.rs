//! The refusals of changes of membership.

use crate::ids::{GroupId, NodeId, ShardId};
use crate::refusals;

refusals! {
    /// Why a change of the members was refused.
    pub enum MembershipRefusal {
        TokenUnknown
            => Unauthenticated, "JOIN_TOKEN_UNKNOWN",
            "the join token is unknown: it is another cluster's or expired long ago; make a new one with drover cluster join-token";
        TokenUsed { node: NodeId }
            => Unauthenticated, "JOIN_TOKEN_USED",
            "the join token was used by node {node} already: make a new one for each node";
        TokenExpired
            => Unauthenticated, "JOIN_TOKEN_EXPIRED",
            "the join token has expired: make a new one with drover cluster join-token";
        TooManyTokens { limit: usize }
            => Exhausted, "TOO_MANY_JOIN_TOKENS",
            "there are {limit} join tokens already: wait until one of them has been expired for a day";
        SignerExists
            => Conflict, "SIGNER_EXISTS",
            "the cluster has a certificate authority for its nodes already";
        NoCa
            => Precondition, "NO_CA",
            "this hub has no CA of its own: replace the files that the settings tls.* name, and reload each node";
        RotationInProgress
            => Precondition, "CA_ROTATION_IN_PROGRESS",
            "the hub's CA is being rotated already: end that first with drover cluster ca finish";
        NoRotation
            => Precondition, "NO_CA_ROTATION",
            "the hub's CA is not being rotated: drover cluster ca rotate starts a rotation";
        CaNotAdopted { node: NodeId }
            => Precondition, "CA_NOT_ADOPTED",
            "node {node} does not use the new CA yet, and would be locked out: start it or remove it, then try again";
        NumberTaken { number: u32 }
            => AlreadyExists, "NODE_NUMBER_TAKEN",
            "the cluster has a node {number} already: choose another number, or remove that node first";
        AddressTaken { address: String }
            => AlreadyExists, "NODE_ADDRESS_TAKEN",
            "another node has the peer address {address} already: give this node an address of its own";
        TooManyMembers { limit: usize }
            => Exhausted, "TOO_MANY_MEMBERS",
            "the cluster has {limit} members already, and cannot have more: remove one first";
        MemberNotFound { node: NodeId }
            => NotFound, "MEMBER_NOT_FOUND",
            "the cluster has no member {node}: drover cluster status lists the members";
        TooFewMembers { left: usize, replicas: usize }
            => Precondition, "TOO_FEW_MEMBERS",
            "without this node, {left} nodes would be left for {replicas} replicas of each shard: join another node first, or lower the number of replicas with drover cluster replicas";
        IsAlive { node: NodeId }
            => Precondition, "NODE_IS_ALIVE",
            "node {node} is alive and still has replicas: drain it first, then remove it";
        LosesQuorum { group: GroupId, left: usize }
            => Precondition, "LOSES_QUORUM",
            "{group} would lose its quorum, because only {left} of its other replicas answer: see why in drover cluster status --groups";
        StillHolds { node: NodeId }
            => Precondition, "NODE_HOLDS_REPLICAS",
            "node {node} still has replicas: wait until they have moved to other nodes";
        NoSuchMove { shard: ShardId }
            => Conflict, "NO_SUCH_MOVE",
            "shard {shard} has no such move or replica now. A rebuild needs three replicas, and waits for other moves and splits of the group: see drover cluster status --groups";
        NoSuchSplit { shard: ShardId }
            => Precondition, "NO_SUCH_SPLIT",
            "no group can be split at shard {shard}: name a shard of the cluster that is not the first of its group";
        GroupChanges { shard: ShardId }
            => Unavailable, "GROUP_CHANGES",
            "the group of shard {shard} is being moved, split or restored: try again when that has ended";
        TooManyGroups { limit: usize }
            => Exhausted, "TOO_MANY_GROUPS",
            "splits make at most {limit} groups, and the cluster has as many";
    }
}
