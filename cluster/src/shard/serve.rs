//! Passes changes to the actor of a shard that this node leads, from this node or from a peer.

use bytes::Bytes;
use drover_core::change::Change;
use drover_core::ids::{NodeId, Offset, ShardId};
use drover_core::message::StreamPage;
use tokio::sync::oneshot;

use crate::error::unreadable;
use crate::shard::inbox::{Proposal, ShardMsg};
use crate::shard::reply::{Caller, Waiting};
use crate::shard::router::{Entry, Replica};
use crate::shard::shared::Shared;
use crate::storage::stream::{self, PageLimit};
use crate::wire::record;
use crate::wire::request::{Failure, Response, decode_request};

/// Passes a change to the shard's actor. The answer comes through `caller`.
pub(crate) fn submit(shared: &Shared, shard: ShardId, entry: Entry, from: NodeId, caller: Caller) {
    let entered = serving(shared, shard).and_then(|replica| {
        let permit = replica.limiter.admit(entry.encoded.len(), || format!("shard {shard}"))?;
        Ok((replica, permit))
    });
    let (replica, permit) = match entered {
        Ok(entered) => entered,
        Err(failure) => return caller.answer(Err(failure)),
    };
    let Entry { encoded: change, device, connects, frees } = entry;
    let connects = device.clone().filter(|_| connects).map(|device| (device, from));
    let reply = Waiting::new(caller, device.clone(), permit);
    let proposal = Proposal { change, connects, frees, reply };
    // If the actor is gone, the message is dropped, and its reply tells the caller to try again.
    drop(replica.actor.send_message(ShardMsg::Change(device, proposal)));
}

/// Carries out a change at this node, for one of its own connections.
pub(crate) async fn change_here(shared: &Shared, shard: ShardId, entry: Entry) -> Response {
    let (sender, answer) = oneshot::channel();
    submit(shared, shard, entry, shared.config.node, Caller::Here(sender));
    answer.await.unwrap_or(Err(Failure::Unknown))
}

/// The same, for a task of this node.
pub(crate) async fn change_own(shared: &Shared, shard: ShardId, change: &Change) -> Response {
    shared.check_level(change.level())?;
    change_here(shared, shard, Entry::new(record::encode(change), change)).await
}

/// Takes a change from a peer. Every replica must be able to apply it from the log, so it is decoded here first.
pub(crate) fn change_of_peer(
    shared: &Shared,
    shard: ShardId,
    encoded: Bytes,
    from: NodeId,
    reply: oneshot::Sender<Bytes>,
) {
    let caller = Caller::Peer(reply);
    match decode_request(encoded.clone()) {
        Ok(change) => submit(shared, shard, Entry::new(encoded, &change), from, caller),
        Err(failure) => caller.answer(Err(failure)),
    }
}

/// A page of the stream from this node's own replica, if that has anything there. `None` on a removed node, which may not know
/// any more who is allowed to read.
pub(crate) fn local_page(
    shared: &Shared,
    shard: ShardId,
    from: Offset,
    limit: PageLimit,
) -> Option<StreamPage> {
    let replica = shared.router.replica(shard).filter(|_| !shared.is_removed())?;
    match replica.group.unless_installing(|| stream::read(&*shared.storage, shard, from, limit))? {
        Ok(page) => (page.next > from).then_some(page),
        // The leader may still be able to read it.
        Err(error) => {
            unreadable(&replica.group, error);
            None
        }
    }
}

pub(crate) fn serving(shared: &Shared, shard: ShardId) -> Result<Replica, Failure> {
    let replica = shared.router.replica(shard);
    let serves = |replica: &Replica| replica.leadership.borrow().serving;
    replica.filter(serves).ok_or_else(|| not_leader(shared, shard))
}

pub(crate) fn not_leader(shared: &Shared, shard: ShardId) -> Failure {
    let replica = shared.router.replica(shard);
    let leader = replica.and_then(|replica| replica.leadership.borrow().leader);
    Failure::NotLeader { leader: leader.filter(|leader| *leader != shared.config.node) }
}
