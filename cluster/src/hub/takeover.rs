//! What a login knows about the connection that it replaces (decision 99).
//!
//! A takeover publishes that connection's will. If the hub has lost the connection instead, the device is not to blame (P12).
//! Nor is it if its DISCONNECT still waits at the former node.

use std::time::Duration;

use bytes::Bytes;
use drover_core::change::{Change, DeviceChange, Done, Refusal};
use drover_core::device::Presence;
use drover_core::ids::{DeviceId, GroupId, NodeId, ShardId};
use drover_core::operations::Connect;
use futures::future::{BoxFuture, join_all};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::shard::shared::Shared;
use crate::shard::summary::Lockouts;
use crate::storage::records::state;
use crate::wire::delivery::HeartbeatAnswer;
use crate::wire::record;

/// A node that takes longer to answer a heartbeat may have made the device leave.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// A thread with too many tasks moves half of its queue, 128 tasks, to the common one. Single answers pass through it, too.
const TASKS_MAX: usize = 64;

impl Shared {
    /// Whether packets of devices wait at this node, or did lately: for a thread, for their read or for their turn.
    pub(crate) fn is_behind(&self) -> bool {
        let threads = self.config.device_threads.as_ref();
        threads.is_some_and(|it| it.metrics().global_queue_depth() > TASKS_MAX)
            || self.flow_control.has_queue()
            || self.flow_control.is_overloaded()
    }
}

impl Cluster {
    /// The device's connection according to this node's replica, if there is one. A wrong epoch costs a login a second commit.
    pub(crate) fn known_presence(&self, shard: ShardId, device: &DeviceId) -> Presence {
        let known = self.local_store(shard).and_then(|it| state::device(it, shard, device).ok()?);
        known.map(|it| it.presence).unwrap_or_default()
    }

    /// The nodes that this one cannot reach, and itself unless it has a connection of the device.
    ///
    /// A node that has only just returned counts too. While it was cut off, it closed connections and could not commit that.
    /// So does one that lags: the device may have left it for that reason.
    pub(super) fn nodes_without(&self, device: &DeviceId) -> Result<Vec<NodeId>, Error> {
        let (shared, shard) = (&self.shared, self.shard_of(device)?);
        let lockouts = shared.state::<Lockouts>();
        let may_have = |node: NodeId| {
            if node == shared.config.node {
                shared.sessions.has(shard, device) && !shared.is_behind()
            } else {
                shared.peers.is_connected(node)
                    && !shared.groups.was_silent_lately(node)
                    && !lockouts.is_overloaded(node)
            }
        };
        Ok(shared.members().into_iter().filter(|node| !may_have(*node)).collect())
    }

    /// Lets a login count those of `nodes` as lost that are silent or behind now. A device can notice that before this node does.
    pub(super) fn check_nodes<'a>(
        &'a self,
        mut nodes: Vec<NodeId>,
        login: &'a mut DeviceChange,
    ) -> BoxFuture<'a, ()> {
        let if_lost = move |node| async move {
            let answer = self.shared.peers.announce(node, GroupId::Meta, Bytes::new(), ANSWER_MAX);
            let answer = answer.await.ok().and_then(|it| record::decode(it).ok());
            (!matches!(answer, Some(HeartbeatAnswer { is_behind: None, .. }))).then_some(node)
        };
        Box::pin(async move {
            let Some(Connect { lost_at: Some(lost), .. }) = connect_in(login) else { return };
            nodes.retain(|node| *node != self.shared.config.node && !lost.contains(node));
            lost.extend(join_all(nodes.into_iter().map(if_lost)).await.into_iter().flatten());
        })
    }

    /// Commits a login. If a connection that this node did not know refuses it, repeats it with that connection's epoch.
    ///
    /// A login that its client has given up is dropped before that, so the live connection stays.
    pub(crate) async fn commit_login(
        &self,
        shard: ShardId,
        device: &DeviceId,
        mut change: DeviceChange,
    ) -> Result<Done, Error> {
        let done = self.change(shard, Change::Device(device.clone(), change.clone())).await;
        let Err(Error::Refused(Refusal::StaleSession { current, .. })) = done else { return done };
        let Some(connect) = connect_in(&mut change) else { return done };
        connect.known_epoch = Some(current);
        // The refusal does not name the connection's node.
        self.check_nodes(self.shared.members().into_iter().collect(), &mut change).await;
        self.change(shard, Change::Device(device.clone(), change)).await
    }
}

fn connect_in(change: &mut DeviceChange) -> Option<&mut Connect> {
    if let DeviceChange::Join(join) = change {
        return Some(&mut join.connect);
    }
    if let DeviceChange::Connect(connect) = change { Some(connect) } else { None }
}
