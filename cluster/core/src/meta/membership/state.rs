//! The stored state of membership: join tokens, departures and moves.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::ids::{LogTime, NodeId, ShardId, StoreId};
use crate::splits::Split;

/// The part of the meta state that is about nodes which join and leave.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct Membership {
    /// Made with the first token.
    #[n(0)]
    pub signer: Option<Signer>,
    #[n(1)]
    pub tokens: BTreeMap<String, JoinToken>,
    /// Members that are drained, removed or restarted.
    #[n(2)]
    pub departures: BTreeMap<NodeId, Departure>,
    /// Ids of former members. None of them is used again (I-35).
    #[n(3)]
    pub removed: BTreeSet<NodeId>,
    /// The store of each member that has been connected. A member never gets another one.
    #[n(4)]
    pub stores: BTreeMap<NodeId, StoreId>,
    #[n(5)]
    pub moves: BTreeMap<ShardId, Move>,
    /// No move begins, and those under way wait.
    #[n(6)]
    pub is_paused: bool,
    /// How many replicas of a shard on a node are void. A missing entry means 0.
    #[n(7)]
    pub retired: BTreeMap<(ShardId, NodeId), u16>,
    /// The groups that splits make, by their first shards.
    #[n(8)]
    pub splits: Option<BTreeMap<ShardId, Split>>,
    #[n(9)]
    pub rotation: Option<Rotation>,
}

/// The overlap of two CAs. The key of the previous one is not kept.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Rotation {
    /// The certificate of the previous CA. X.509, DER.
    #[cbor(n(0), with = "crate::encoding::bytes")]
    pub previous: Bytes,
    /// The cross-certificate: the name and key of the new CA, signed by the previous one.
    #[cbor(n(1), with = "crate::encoding::bytes")]
    pub cross: Bytes,
    /// The members that no longer need the previous CA.
    #[n(2)]
    pub adopted: BTreeSet<NodeId>,
}

/// The hub's CA. It signs the certificates that the operator does not provide.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Signer {
    /// X.509, DER.
    #[cbor(n(0), with = "crate::encoding::bytes")]
    pub certificate: Bytes,
    #[n(1)]
    pub key: PrivateKey,
}

/// A private key, PKCS #8. Its `Debug` form hides it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct PrivateKey(#[cbor(n(0), with = "crate::encoding::bytes")] pub Bytes);

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(…)")
    }
}

/// Lets one node join, once.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct JoinToken {
    /// SHA-256 of the secret that the token's holder knows.
    #[cbor(n(0), with = "crate::encoding::bytes")]
    pub digest: Bytes,
    #[n(1)]
    pub expires: LogTime,
    #[n(2)]
    pub used: Option<Joined>,
}

/// The node that has used a token. With the same key it may ask again, because the answer may have been lost.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Joined {
    #[n(0)]
    pub node: NodeId,
    #[cbor(n(1), with = "crate::encoding::bytes")]
    pub key_digest: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Departure {
    /// The node gives away its leaderships and replicas. It may come back.
    #[n(0)]
    Drained,
    /// Like `Drained`, but without the node's help, because it may be dead. Afterwards the node is no longer a member.
    #[n(1)]
    Removed,
    /// The node gives away its leaderships and sessions, and keeps its replicas. It will be back soon.
    #[n(2)]
    Restarting,
}

/// A replica that moves.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Move {
    /// The version of the state in which the move got its present goal. So a leader that has reached an earlier goal cannot end it.
    #[n(0)]
    pub id: u64,
    /// The node that gives up its replica. `None`: the shard has too few replicas. Equal to `to`: a damaged replica is rebuilt.
    #[n(1)]
    pub from: Option<NodeId>,
    /// The node that gets the replica. If the shard has too many, a node that has one already and keeps it.
    #[n(2)]
    pub to: NodeId,
    #[n(3)]
    pub is_cancelled: bool,
    /// `None`: it waits until both nodes are free.
    #[n(4)]
    pub began: Option<LogTime>,
}

impl Move {
    /// Updates the placement once the replica has arrived: the new one takes the place of the old one, or comes last.
    pub(crate) fn arrive(&self, placed: &mut Vec<NodeId>) {
        match self.from.and_then(|from| placed.iter().position(|node| *node == from)) {
            Some(place) if self.only_leaves(placed) => drop(placed.remove(place)),
            Some(place) => placed[place] = self.to,
            None => placed.push(self.to),
        }
    }

    /// The node whose replica may have to catch up: the target, or the source if the move is cancelled.
    pub(crate) fn awaited(&self, placed: &[NodeId]) -> Option<NodeId> {
        if self.is_cancelled { self.from } else { (!self.only_leaves(placed)).then_some(self.to) }
    }

    /// Whether a replica is removed and none comes in its place.
    pub(crate) fn only_leaves(&self, placed: &[NodeId]) -> bool {
        self.from.is_some_and(|from| from != self.to) && placed.contains(&self.to)
    }
}

impl Membership {
    /// Whether the node is on its way out for good. It may be dead.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.departures.get(&node) == Some(&Departure::Removed)
    }

    pub fn retired(&self, shard: ShardId, node: NodeId) -> u16 {
        self.retired.get(&(shard, node)).copied().unwrap_or(0)
    }

    /// The move of a shard, if it has begun.
    pub fn begun(&self, shard: ShardId) -> Option<&Move> {
        self.moves.get(&shard).filter(|m| m.began.is_some())
    }

    /// Drops the moves that have not begun: they were planned for other members.
    pub(super) fn drop_plan(&mut self) {
        self.moves.retain(|_, planned| planned.began.is_some());
    }

    /// The node's present replica of the shard is void from here on. At one per second, the count would be full after 18 hours.
    pub(super) fn retire(&mut self, shard: ShardId, node: NodeId) {
        let count = self.retired.entry((shard, node)).or_default();
        *count = count.saturating_add(1);
    }
}
