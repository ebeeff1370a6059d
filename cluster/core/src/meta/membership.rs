//! Members of the cluster: who joins, who leaves, and which replicas move from one node to another.
//!
//! Part of the meta state. [`moves`](crate::moves) plans what moves next. The mover carries a move out: it changes the voters of
//! the shard's group first and notes the result here afterwards. Secrets of tokens are compared where a request comes in; here a
//! token is a name with an expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::ids::{GroupId, LogTime, NodeId, ReplicaId, ShardId, StoreId};
use crate::level::FeatureLevel;
use crate::meta::{Member, Meta};
use crate::mutants::{Mutation, is_planted};
use crate::refusals;
use crate::splits::{GROUPS_MAX, Split};

/// The largest cluster: each node keeps a connection to every other, and all of them follow the meta group.
pub const MEMBERS_MAX: usize = 1_000;
/// Limit of join tokens that are remembered, used and expired ones included.
pub const TOKENS_MAX: usize = 256;
/// How long a token is remembered after its expiry, so that a late node is told why it is refused.
const TOKEN_REMEMBERED_MS: u64 = 24 * 60 * 60 * 1_000;
/// A damaged replica is rebuilt only if the placement has at least this many: without it the others are still a majority.
const REPLICAS_TO_REBUILD_MIN: usize = 3;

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
}

/// Signs the certificates of nodes that join by a token.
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
    /// The version of the state in which it was planned. Distinguishes it from other moves of the shard.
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
    /// Cancels the moves that are not done yet, and pauses.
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
}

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
            "{group} would lose its quorum, because only {left} of its other replicas answer: start the nodes of the others first";
        StillHolds { node: NodeId }
            => Precondition, "NODE_HOLDS_REPLICAS",
            "node {node} still has replicas: wait until they have moved to other nodes";
        NoSuchMove { shard: ShardId }
            => Conflict, "NO_SUCH_MOVE",
            "this move of shard {shard} has ended, or another one has replaced it";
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

impl Meta {
    /// The id of the replica that a node has or is to have of a shard.
    pub fn replica(&self, shard: ShardId, node: NodeId) -> ReplicaId {
        ReplicaId::new(node, self.membership.retired(shard, node))
    }

    /// Whether a node holds a replica of a shard, or is getting one.
    pub fn hosts(&self, shard: ShardId, node: NodeId) -> bool {
        let arriving = self.membership.begun(self.group_of(shard));
        self.placed(shard).contains(&node) || arriving.is_some_and(|m| m.to == node)
    }

    /// The voters that a shard's group should have: its placement, with the move that is under way already done.
    pub fn voters(&self, shard: ShardId) -> BTreeSet<ReplicaId> {
        let placed = self.placement.get(&shard).into_iter().flatten().copied();
        let mut nodes: BTreeSet<NodeId> = placed.collect();
        if let Some(under_way) = self.membership.begun(shard).filter(|m| !m.is_cancelled) {
            under_way.from.map(|from| nodes.remove(&from));
            nodes.insert(under_way.to);
        }
        nodes.into_iter().map(|node| self.replica(shard, node)).collect()
    }

    /// Whether the group neither moves nor splits, and is not about to.
    pub fn is_at_rest(&self, first: ShardId) -> bool {
        !self.membership.moves.contains_key(&first) && self.splitting(first).is_none()
    }

    /// Members that are not departing.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> {
        let departs = |node: &NodeId| self.membership.departures.contains_key(node);
        self.members.keys().copied().filter(move |node| !departs(node))
    }

    /// Whether a member keeps its replicas.
    pub fn keeps_replicas(&self, node: NodeId) -> bool {
        let departure = self.membership.departures.get(&node);
        departure.is_none_or(|departure| *departure == Departure::Restarting)
    }

    /// Whether any shard has a replica on the node, or is about to.
    pub fn holds_replicas(&self, node: NodeId) -> bool {
        let is_placed = self.placement.values().any(|nodes| nodes.contains(&node));
        let moves = self.membership.moves.values();
        is_placed || moves.into_iter().any(|m| m.to == node || m.from == Some(node))
    }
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
    fn drop_plan(&mut self) {
        self.moves.retain(|_, planned| planned.began.is_some());
    }

    /// The node's present replica of the shard is void from here on. At one per second, the count would be full after 18 hours.
    fn retire(&mut self, shard: ShardId, node: NodeId) {
        let count = self.retired.entry((shard, node)).or_default();
        *count = count.saturating_add(1);
    }
}

/// Applies one change. A refusal changes nothing.
pub(crate) fn apply(
    meta: &mut Meta,
    change: &MembershipChange,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    match change {
        MembershipChange::SetSigner(signer) => set_signer(meta, signer),
        MembershipChange::AddToken { id, token } => add_token(meta, id, token, at),
        MembershipChange::Join(joining) => join(meta, joining, at),
        MembershipChange::Bind { node, store } => bind(meta, *node, *store),
        MembershipChange::SetZone { node, zone } => set_zone(meta, *node, zone),
        MembershipChange::SetReplicas(count) => {
            meta.replication_factor = (*count).max(1);
            meta.membership.drop_plan();
            Ok(())
        }
        MembershipChange::Depart { node, departure } => depart(meta, *node, *departure),
        MembershipChange::Return { node } => match meta.membership.departures.remove(node) {
            Some(_) => {
                meta.membership.drop_plan();
                Ok(())
            }
            None => Err(MembershipRefusal::MemberNotFound { node: *node }),
        },
        MembershipChange::Forget { node } => forget(meta, *node),
        MembershipChange::PlanMoves { moves, .. } => {
            plan_moves(meta, moves)?;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::EndMove { shard, id } => {
            end_move(meta, *shard, *id)?;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::PauseMoves(is_paused) => {
            meta.membership.is_paused = *is_paused;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::CancelMoves => {
            meta.membership.is_paused = true;
            meta.membership.drop_plan();
            // A rebuild cannot be cancelled: the replica that it replaces is void already.
            let moves = meta.membership.moves.values_mut();
            moves.filter(|m| m.from != Some(m.to)).for_each(|m| m.is_cancelled = true);
            Ok(())
        }
        MembershipChange::Rebuild { shard, replica } => rebuild(meta, *shard, *replica, at),
        MembershipChange::Recover { survivor } => recover(meta, *survivor),
        MembershipChange::PlanSplit { at } => plan_split(meta, *at),
        MembershipChange::EndSplit { at } => end_split(meta, *at),
        MembershipChange::Regroup { groups } => regroup(meta, groups),
    }
}

fn set_signer(meta: &mut Meta, signer: &Signer) -> Result<(), MembershipRefusal> {
    if meta.membership.signer.is_some() {
        return Err(MembershipRefusal::SignerExists);
    }
    meta.membership.signer = Some(signer.clone());
    Ok(())
}

fn add_token(
    meta: &mut Meta,
    id: &str,
    token: &JoinToken,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    let tokens = &mut meta.membership.tokens;
    let is_remembered = |token: &JoinToken| at < token.expires.plus_ms(TOKEN_REMEMBERED_MS);
    if tokens.values().filter(|token| is_remembered(token)).count() >= TOKENS_MAX {
        return Err(MembershipRefusal::TooManyTokens { limit: TOKENS_MAX });
    }
    tokens.retain(|_, token| is_remembered(token));
    tokens.insert(id.to_owned(), token.clone());
    Ok(())
}

fn join(meta: &mut Meta, joining: &Joining, at: LogTime) -> Result<(), MembershipRefusal> {
    let token = meta.membership.tokens.get(&joining.token);
    let token = token.ok_or(MembershipRefusal::TokenUnknown)?;
    match &token.used {
        Some(used) if used.key_digest == joining.key_digest => return Ok(()),
        Some(used) => return Err(MembershipRefusal::TokenUsed { node: used.node }),
        None if at >= token.expires => return Err(MembershipRefusal::TokenExpired),
        None => {}
    }
    if meta.members.len() >= MEMBERS_MAX {
        return Err(MembershipRefusal::TooManyMembers { limit: MEMBERS_MAX });
    }
    let address = &joining.member.peer_address;
    let is_taken = |(node, member): (&NodeId, &Member)| {
        let goes = joining.replaces == Some(*node) || meta.membership.is_leaving(*node);
        member.peer_address == *address && !goes
    };
    if meta.members.iter().any(is_taken) {
        return Err(MembershipRefusal::AddressTaken { address: address.clone() });
    }
    let node = free_id(meta, joining.number)?;
    let former = joining.replaces.filter(|former| meta.members.contains_key(former));
    meta.membership.departures.extend(former.map(|former| (former, Departure::Removed)));
    meta.members.insert(node, joining.member.clone());
    meta.levels.supported.insert(node, joining.supports);
    meta.membership.drop_plan();
    let used = Joined { node, key_digest: joining.key_digest.clone() };
    meta.membership.tokens.entry(joining.token.clone()).and_modify(|token| token.used = Some(used));
    Ok(())
}

fn bind(meta: &mut Meta, node: NodeId, store: StoreId) -> Result<(), MembershipRefusal> {
    if !meta.members.contains_key(&node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    meta.membership.stores.entry(node).or_insert(store);
    Ok(())
}

fn set_zone(meta: &mut Meta, node: NodeId, zone: &str) -> Result<(), MembershipRefusal> {
    let member = meta.members.get_mut(&node).ok_or(MembershipRefusal::MemberNotFound { node })?;
    zone.clone_into(&mut member.zone);
    meta.membership.drop_plan();
    Ok(())
}

/// An id that no node has ever had: the requested number or the next free one, with a generation after all removed ones.
fn free_id(meta: &Meta, number: Option<u32>) -> Result<NodeId, MembershipRefusal> {
    let removed = &meta.membership.removed;
    let known = || meta.members.keys().chain(removed);
    let highest = known().map(|node| node.number()).max().unwrap_or(0);
    let number = number.unwrap_or_else(|| highest.saturating_add(1));
    let taken = MembershipRefusal::NumberTaken { number };
    if number == 0 || meta.members.keys().any(|node| node.number() == number) {
        return Err(taken);
    }
    let generations = removed.iter().filter(|node| node.number() == number);
    match generations.map(|node| node.generation()).max() {
        None => Ok(NodeId::new(number, 0)),
        Some(last) if is_planted(Mutation::NodeIdReused) => Ok(NodeId::new(number, last)),
        Some(last) => last.checked_add(1).map(|next| NodeId::new(number, next)).ok_or(taken),
    }
}

fn depart(meta: &mut Meta, node: NodeId, departure: Departure) -> Result<(), MembershipRefusal> {
    if !meta.members.contains_key(&node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    let stays = |other: &&NodeId| **other != node && !meta.membership.is_leaving(**other);
    let left = meta.members.keys().filter(stays).count();
    let replicas = usize::from(meta.replication_factor);
    // Another node must take its devices, even if none can take its replicas.
    let staying = meta.staying().filter(|other| *other != node).count();
    if staying == 0 || departure == Departure::Removed && left < replicas {
        return Err(MembershipRefusal::TooFewMembers { left, replicas });
    }
    meta.membership.departures.insert(node, departure);
    meta.membership.drop_plan();
    Ok(())
}

fn forget(meta: &mut Meta, node: NodeId) -> Result<(), MembershipRefusal> {
    if !meta.membership.is_leaving(node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    if meta.holds_replicas(node) {
        return Err(MembershipRefusal::StillHolds { node });
    }
    meta.members.remove(&node);
    meta.membership.departures.remove(&node);
    meta.membership.stores.remove(&node);
    meta.levels.supported.remove(&node);
    meta.membership.retired.retain(|(_, of), _| *of != node);
    meta.membership.removed.insert(node);
    Ok(())
}

fn plan_moves(meta: &mut Meta, moves: &[PlannedMove]) -> Result<(), MembershipRefusal> {
    for PlannedMove { shard, from, to } in moves {
        let placed = meta.placement.get(shard).map_or(&[][..], Vec::as_slice);
        let fits = meta.is_at_rest(*shard)
            && meta.members.contains_key(to)
            && (!placed.contains(to) || from.is_some_and(|from| from != *to))
            && from.is_none_or(|from| placed.contains(&from));
        if !fits {
            return Err(MembershipRefusal::NoSuchMove { shard: *shard });
        }
    }
    let id = meta.version;
    for PlannedMove { shard, from, to } in moves {
        let planned = Move { id, from: *from, to: *to, is_cancelled: false, began: None };
        meta.membership.moves.insert(*shard, planned);
    }
    Ok(())
}

/// Begins the waiting moves whose nodes take part in no other one. Removed nodes do not count: they may be dead and have no work
/// in a move.
fn begin_moves(meta: &mut Meta, at: LogTime) {
    let Membership { moves, departures, is_paused, .. } = &mut meta.membership;
    if *is_paused {
        return;
    }
    let works = |node: &NodeId| departures.get(node) != Some(&Departure::Removed);
    let nodes = |m: &Move| m.from.into_iter().chain([m.to]).filter(works).collect::<Vec<_>>();
    let begun = moves.values().filter(|m| m.began.is_some());
    let mut busy: BTreeSet<NodeId> = begun.flat_map(nodes).collect();
    for waiting in moves.values_mut().filter(|m| m.began.is_none()) {
        let needed = nodes(waiting);
        if needed.iter().all(|node| !busy.contains(node)) {
            waiting.began = Some(at);
            busy.extend(needed);
        }
    }
}

fn end_move(meta: &mut Meta, shard: ShardId, id: u64) -> Result<(), MembershipRefusal> {
    let Some(ended) = meta.membership.begun(shard).filter(|m| m.id == id).cloned() else {
        return Err(MembershipRefusal::NoSuchMove { shard });
    };
    meta.membership.moves.remove(&shard);
    let placed = meta.placement.entry(shard).or_default();
    if ended.is_cancelled {
        if !ended.only_leaves(placed) {
            meta.membership.retire(shard, ended.to);
        }
        return Ok(());
    }
    ended.arrive(placed);
    if let Some(from) = ended.from.filter(|from| *from != ended.to) {
        meta.membership.retire(shard, from);
    }
    Ok(())
}

/// Refused while another replica of the shard moves, or if there are too few: the data of this one may still be needed.
fn rebuild(
    meta: &mut Meta,
    shard: ShardId,
    replica: ReplicaId,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    let node = replica.node();
    let placed = meta.placed(shard);
    let begins = meta.group_of(shard) == shard
        && meta.is_at_rest(shard)
        && meta.replica(shard, node) == replica
        && placed.contains(&node)
        && placed.len() >= REPLICAS_TO_REBUILD_MIN;
    if !begins {
        return Err(MembershipRefusal::NoSuchMove { shard });
    }
    let (id, from) = (meta.version, Some(node));
    let begun = Move { id, from, to: node, is_cancelled: false, began: Some(at) };
    meta.membership.moves.insert(shard, begun);
    meta.membership.retire(shard, node);
    Ok(())
}

fn plan_split(meta: &mut Meta, at: ShardId) -> Result<(), MembershipRefusal> {
    let first = meta.group_of(at);
    if meta.span(first).split(at).is_none() {
        return Err(MembershipRefusal::NoSuchSplit { shard: at });
    }
    if !meta.is_at_rest(first) || meta.restoring.is_some() {
        return Err(MembershipRefusal::GroupChanges { shard: at });
    }
    if !meta.has_room_for_group() {
        return Err(MembershipRefusal::TooManyGroups { limit: GROUPS_MAX });
    }
    meta.membership.splits.get_or_insert_default().insert(at, Split::Planned);
    Ok(())
}

fn end_split(meta: &mut Meta, at: ShardId) -> Result<(), MembershipRefusal> {
    if meta.split_at(at) != Some(Split::Planned) {
        return Err(MembershipRefusal::NoSuchSplit { shard: at });
    }
    meta.membership.splits.get_or_insert_default().insert(at, Split::Ended);
    let placed = meta.placed(at).to_vec();
    meta.placement.insert(at, placed);
    Ok(())
}

/// All other replicas are void from here on, and so are moves that were under way.
fn recover(meta: &mut Meta, survivor: NodeId) -> Result<(), MembershipRefusal> {
    let Some(member) = meta.members.get(&survivor).cloned() else {
        return Err(MembershipRefusal::MemberNotFound { node: survivor });
    };
    let lost = std::mem::replace(&mut meta.members, BTreeMap::from([(survivor, member)]));
    meta.membership.removed.extend(lost.into_keys().filter(|node| *node != survivor));
    meta.membership.departures.clear();
    meta.membership.moves.clear();
    meta.membership.retired.retain(|(_, node), _| *node == survivor);
    meta.membership.stores.retain(|node, _| *node == survivor);
    meta.levels.supported.retain(|node, _| *node == survivor);
    meta.placement.values_mut().for_each(|placed| *placed = vec![survivor]);
    Ok(())
}

/// Splits are forgotten: the survivor must found those groups empty of which it has no replica.
fn regroup(meta: &mut Meta, groups: &BTreeMap<ShardId, u16>) -> Result<(), MembershipRefusal> {
    let survivor = meta.members.keys().copied().next().filter(|_| meta.members.len() == 1);
    let fits = groups.contains_key(&ShardId::FIRST)
        && groups.keys().all(|first| first.number() < meta.shard_count.get());
    let Some(survivor) = survivor.filter(|_| fits) else {
        return Err(MembershipRefusal::GroupChanges { shard: ShardId::FIRST });
    };
    meta.placement = groups.keys().map(|first| (*first, vec![survivor])).collect();
    let retired = groups.iter().filter(|(_, count)| **count > 0);
    meta.membership.retired = retired.map(|(first, count)| ((*first, survivor), *count)).collect();
    meta.membership.splits = None;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::{self, MetaChange, MetaRefusal};
    use crate::testing::cluster;

    const NOW: LogTime = LogTime::new(1_000);

    fn node(number: u32) -> NodeId {
        NodeId::new(number, 0)
    }

    fn change(
        state: &mut Option<Meta>,
        change: MembershipChange,
    ) -> Result<u64, MembershipRefusal> {
        change_at(state, change, NOW)
    }

    fn change_at(
        state: &mut Option<Meta>,
        change: MembershipChange,
        at: LogTime,
    ) -> Result<u64, MembershipRefusal> {
        let before = state.clone();
        meta::apply(state, &MetaChange::Membership(change), at).map_err(|refusal| {
            assert_eq!(*state, before, "a refusal changes nothing");
            let MetaRefusal::Membership(refusal) = refusal else { panic!("{refusal}") };
            refusal
        })
    }

    fn add_token(state: &mut Option<Meta>, id: &str) {
        let (digest, expires) = (Bytes::from_static(b"digest"), NOW.plus_ms(10));
        let token = JoinToken { digest, expires, used: None };
        change(state, MembershipChange::AddToken { id: id.to_owned(), token })
            .expect("there is room");
    }

    fn joining(token: &str, number: Option<u32>, key: &'static [u8]) -> MembershipChange {
        let peer_address = String::from_utf8_lossy(key).into_owned();
        let member = Member { peer_address, admin_address: String::new(), zone: String::new() };
        let key_digest = Bytes::from_static(key);
        let (token, supports) = (token.to_owned(), FeatureLevel::FIRST);
        let replaces = None;
        MembershipChange::Join(Joining { token, number, key_digest, member, supports, replaces })
    }

    fn first_shard(state: Option<&Meta>) -> ShardId {
        *state.expect("a cluster").placement.keys().next().expect("a shard")
    }

    fn of(state: Option<&Meta>) -> &Meta {
        state.expect("a cluster")
    }

    fn begin(state: &mut Option<Meta>, from: u32, to: u32) -> (ShardId, u64) {
        let shard = first_shard(state.as_ref());
        let planned = PlannedMove { shard, from: Some(node(from)), to: node(to) };
        let expected_version = of(state.as_ref()).version;
        let moves = vec![planned];
        change(state, MembershipChange::PlanMoves { expected_version, moves }).expect("it fits");
        (shard, of(state.as_ref()).membership.moves[&shard].id)
    }

    #[test]
    fn a_survivor_is_all_of_the_cluster_and_no_lost_node_is_a_member_again() {
        let mut before = cluster(4);
        let level = FeatureLevel::LATEST;
        before.levels.supported = BTreeMap::from([1, 3].map(|number| (node(number), level)));
        let mut state = Some(before);
        begin(&mut state, 1, 4);
        change(
            &mut state,
            MembershipChange::Depart { node: node(2), departure: Departure::Drained },
        )
        .expect("others are left");
        let refusal = MembershipRefusal::MemberNotFound { node: node(9) };
        let recover = |number| MembershipChange::Recover { survivor: node(number) };
        assert_eq!(change(&mut state, recover(9)), Err(refusal));
        change(&mut state, recover(3)).expect("it is a member");
        let meta = of(state.as_ref());
        assert_eq!(meta.members.keys().copied().collect::<Vec<_>>(), [node(3)]);
        assert!(meta.placement.values().all(|placed| *placed == [node(3)]), "{:?}", meta.placement);
        assert_eq!(meta.membership.removed, BTreeSet::from([1, 2, 4].map(node)));
        assert!(meta.membership.moves.is_empty() && meta.membership.departures.is_empty());
        assert_eq!(meta.replication_factor, 3, "replicas come back as nodes join");
        assert_eq!(meta.levels.supported, BTreeMap::from([(node(3), level)]));

        add_token(&mut state, "t");
        change(&mut state, joining("t", Some(1), b"one")).expect("the number is free");
        assert!(of(state.as_ref()).members.contains_key(&NodeId::new(1, 1)), "another member");
    }

    #[test]
    fn a_token_lets_one_node_in_once_and_the_same_node_again() {
        let mut state = Some(cluster(3));
        add_token(&mut state, "t");
        change(&mut state, joining("t", None, b"four:1")).expect("the token is fresh");
        assert!(of(state.as_ref()).members.contains_key(&node(4)), "the next number");
        let members = of(state.as_ref()).members.clone();
        change(&mut state, joining("t", None, b"four:1")).expect("its answer was lost");
        assert_eq!(of(state.as_ref()).members, members);
        let other = change(&mut state, joining("t", None, b"five:1"));
        assert_eq!(other, Err(MembershipRefusal::TokenUsed { node: node(4) }));
    }

    #[test]
    fn an_expired_and_a_foreign_token_let_nobody_in() {
        let mut state = Some(cluster(3));
        add_token(&mut state, "t");
        let late = change_at(&mut state, joining("t", None, b"four:1"), NOW.plus_ms(10));
        assert_eq!(late, Err(MembershipRefusal::TokenExpired));
        let foreign = change(&mut state, joining("u", None, b"four:1"));
        assert_eq!(foreign, Err(MembershipRefusal::TokenUnknown));
    }

    #[test]
    fn no_two_nodes_have_one_number_or_one_address() {
        let mut state = Some(cluster(3));
        add_token(&mut state, "t");
        let taken = change(&mut state, joining("t", Some(2), b"four:1"));
        assert_eq!(taken, Err(MembershipRefusal::NumberTaken { number: 2 }));
        assert_eq!(
            change(&mut state, joining("t", Some(0), b"four:1")),
            Err(MembershipRefusal::NumberTaken { number: 0 })
        );
        let address = "node-2:7070".to_owned();
        assert_eq!(
            change(&mut state, joining("t", None, b"node-2:7070")),
            Err(MembershipRefusal::AddressTaken { address })
        );
    }

    #[test]
    fn a_node_that_joins_in_the_place_of_a_dead_one_removes_it() {
        let mut state = Some(cluster(3));
        add_token(&mut state, "t");
        let MembershipChange::Join(joining) = joining("t", None, b"node-2:7070") else {
            panic!("it joins")
        };
        let replaces = Some(node(2));
        change(&mut state, MembershipChange::Join(Joining { replaces, ..joining }))
            .expect("nothing else is there");
        let meta = of(state.as_ref());
        assert!(meta.members.contains_key(&node(4)) && meta.membership.is_leaving(node(2)));
    }

    #[test]
    fn a_member_has_one_store_for_ever() {
        let mut state = Some(cluster(3));
        let bind = |number, store| MembershipChange::Bind {
            node: node(number),
            store: StoreId::new(store),
        };
        for store in [7, 8] {
            change(&mut state, bind(2, store)).expect("it is a member");
        }
        assert_eq!(
            of(state.as_ref()).membership.stores,
            BTreeMap::from([(node(2), StoreId::new(7))])
        );
        let not_found = MembershipRefusal::MemberNotFound { node: node(9) };
        assert_eq!(change(&mut state, bind(9, 7)), Err(not_found));
    }

    #[test]
    fn a_node_that_was_removed_comes_back_as_another_generation() {
        let mut state = Some(cluster(4));
        for shard in of(state.as_ref()).placement.keys().copied().collect::<Vec<_>>() {
            let meta = state.as_mut().expect("a cluster");
            meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
        }
        let departure = Departure::Removed;
        change(&mut state, MembershipChange::Depart { node: node(4), departure }).expect("3 stay");
        change(&mut state, MembershipChange::Forget { node: node(4) }).expect("it holds nothing");
        add_token(&mut state, "t");
        change(&mut state, joining("t", Some(4), b"four:1")).expect("the number is free");
        let members: Vec<NodeId> = of(state.as_ref()).members.keys().copied().collect();
        assert_eq!(members[3], NodeId::new(4, 1));
        add_token(&mut state, "u");
        change(&mut state, joining("u", None, b"five:1")).expect("the token is fresh");
        assert!(of(state.as_ref()).members.contains_key(&node(5)));
    }

    #[test]
    fn a_removal_that_leaves_too_few_nodes_for_the_replicas_is_refused() {
        let mut state = Some(cluster(4));
        let departure = Departure::Removed;
        let remove = |number| MembershipChange::Depart { node: node(number), departure };
        change(&mut state, remove(1)).expect("three are left");
        let refusal = MembershipRefusal::TooFewMembers { left: 2, replicas: 3 };
        assert_eq!(change(&mut state, remove(2)), Err(refusal));
        assert_eq!(
            change(&mut state, remove(9)),
            Err(MembershipRefusal::MemberNotFound { node: node(9) })
        );
        assert_eq!(
            change(&mut state, MembershipChange::Forget { node: node(1) }),
            Err(MembershipRefusal::StillHolds { node: node(1) })
        );
    }

    #[test]
    fn a_removal_can_be_taken_back_as_long_as_the_node_is_a_member() {
        let mut state = Some(cluster(4));
        let departure = Departure::Removed;
        change(&mut state, MembershipChange::Depart { node: node(4), departure })
            .expect("three are left");
        change(&mut state, MembershipChange::Return { node: node(4) }).expect("it is a member");
        assert!(of(state.as_ref()).staying().any(|stays| stays == node(4)));
        change(&mut state, MembershipChange::Depart { node: node(4), departure })
            .expect("three are left");
        if let Some(meta) = &mut state {
            meta.placement.values_mut().for_each(|placed| placed.retain(|of| *of != node(4)));
        }
        change(&mut state, MembershipChange::Forget { node: node(4) }).expect("it holds nothing");
        let gone = Err(MembershipRefusal::MemberNotFound { node: node(4) });
        assert_eq!(change(&mut state, MembershipChange::Return { node: node(4) }), gone);
    }

    #[test]
    fn a_move_replaces_a_replica_in_its_place_and_what_it_left_is_void() {
        let mut state = Some(cluster(4));
        let shard = first_shard(state.as_ref());
        let meta = state.as_mut().expect("a cluster");
        meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
        let (shard, id) = begin(&mut state, 1, 4);
        let voters = of(state.as_ref()).voters(shard);
        assert_eq!(voters, BTreeSet::from([2, 3, 4].map(|n| ReplicaId::first(node(n)))));
        assert!(
            of(state.as_ref()).hosts(shard, node(1)) && of(state.as_ref()).hosts(shard, node(4))
        );
        change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
        assert_eq!(of(state.as_ref()).placement[&shard], [node(4), node(2), node(3)]);
        assert_eq!(of(state.as_ref()).replica(shard, node(1)), ReplicaId::new(node(1), 1));
        let again = change(&mut state, MembershipChange::EndMove { shard, id });
        assert_eq!(again, Err(MembershipRefusal::NoSuchMove { shard }));
    }

    #[test]
    fn a_cancelled_move_leaves_the_placement_and_what_it_had_copied_is_void() {
        let mut state = Some(cluster(4));
        let shard = first_shard(state.as_ref());
        let meta = state.as_mut().expect("a cluster");
        meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
        let before = of(state.as_ref()).voters(shard);
        let (shard, id) = begin(&mut state, 1, 4);
        change(&mut state, MembershipChange::CancelMoves).expect("always");
        assert!(of(state.as_ref()).membership.is_paused);
        assert_eq!(of(state.as_ref()).voters(shard), before);
        change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
        assert_eq!(of(state.as_ref()).placement[&shard], [node(1), node(2), node(3)]);
        assert_eq!(of(state.as_ref()).replica(shard, node(4)), ReplicaId::new(node(4), 1));
    }

    #[test]
    fn one_damaged_replica_of_three_is_rebuilt_under_a_new_id_and_a_second_waits() {
        let mut state = Some(cluster(3));
        let shard = first_shard(state.as_ref());
        let rebuild = |number, incarnation| MembershipChange::Rebuild {
            shard,
            replica: ReplicaId::new(node(number), incarnation),
        };
        change(&mut state, rebuild(2, 0)).expect("two are left");
        let rebuilt = ReplicaId::new(node(2), 1);
        assert_eq!(
            of(state.as_ref()).voters(shard),
            BTreeSet::from([ReplicaId::first(node(1)), rebuilt, ReplicaId::first(node(3))])
        );
        let refusal = Err(MembershipRefusal::NoSuchMove { shard });
        assert_eq!(change(&mut state, rebuild(3, 0)), refusal, "its data may still be needed");
        let id = of(state.as_ref()).membership.moves[&shard].id;
        let placed = of(state.as_ref()).placement[&shard].clone();
        change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
        assert_eq!(of(state.as_ref()).placement[&shard], placed);
        assert_eq!(of(state.as_ref()).replica(shard, node(2)), rebuilt);
        assert_eq!(change(&mut state, rebuild(2, 0)), refusal, "that one is gone already");
    }
}
