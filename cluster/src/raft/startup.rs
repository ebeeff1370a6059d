//! Starts Raft on this node: the meta group, the replicas that the meta state places here, and the tasks that watch over them.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_core::ids::{GroupId, ShardId, Span};
use drover_core::meta::{Member, Meta};
use drover_core::mutants::{Mutation, is_planted};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::groups::{Groups, GroupsConfig, founders};
use super::{Error, balance, bootstrap, election, failure_detector, load, replication_lag};
use crate::critical_tasks::Task::{Endless, Finite};
use crate::peers::Peers;
use crate::storage::Storage;

impl Groups {
    /// Starts the meta group from what is stored, and the shards that the meta state places here. Later changes of the meta state
    /// start further shards.
    pub async fn start(
        config: GroupsConfig,
        storage: Arc<dyn Storage>,
        peers: Peers,
    ) -> Result<Self, Error> {
        let (published, unreachable) = watch::channel(Arc::default());
        let groups = Self::new(config, storage, peers, unreachable);
        groups.start_group(GroupId::Meta.into(), 0).await?;
        if let Err(refusal) = groups.check_level() {
            groups.stop().await;
            return Err(Error::Refused(refusal.into()));
        }
        groups.spawn(Endless("elections"), election::watch(groups.clone()));
        let detecting = failure_detector::watch(groups.clone(), published);
        groups.spawn(Endless("failure detector"), detecting);
        groups.spawn(Endless("leader transfers"), balance::run(groups.clone()));
        groups.spawn(Endless("replication lag"), replication_lag::run(groups.clone()));
        groups.spawn(Endless("group load"), measure_load(groups.clone()));
        groups.spawn(Finite("replica starts"), groups.clone().follow_meta());
        Ok(groups)
    }

    async fn follow_meta(self) {
        let (mut meta, mut running) = (self.meta(), self.watch());
        meta.mark_changed();
        loop {
            let is_new = tokio::select! {
                biased;
                changed = meta.changed() => if changed.is_ok() { true } else { return },
                // A replica has applied a split.
                Ok(()) = running.changed() => false,
            };
            let Some(current) = meta.borrow().clone() else { continue };
            if is_new {
                self.tell_peers(&current);
            }
            if let Err(error) = self.take_up(&current).await {
                return self.fail(error.to_string());
            }
        }
    }

    fn tell_peers(&self, meta: &Meta) {
        let peers = self.peers();
        peers.set_cluster_id(&meta.cluster_id);
        peers.set_active_level(meta.levels.active);
        let address = |member: &Member| member.peer_address.clone();
        peers.set_members(
            meta.members.iter().map(|(node, member)| (*node, address(member))).collect(),
        );
        peers.refuse(&meta.membership.removed);
        peers.set_stores(&meta.membership.stores);
    }

    /// Starts the replicas that the meta state places here, and ends those that it declares void. Others are left alone: data is
    /// never removed just because the state does not mention it.
    ///
    /// A replica may be behind the meta state: then it still has the keys of a group that was split off, and that group must wait.
    /// It may also be ahead: then it has founded a group that the meta state does not know yet.
    async fn take_up(&self, meta: &Meta) -> Result<(), Error> {
        let mut firsts: BTreeSet<ShardId> =
            meta.placement.keys().copied().chain(meta.planned_splits()).collect();
        while let Some(first) = firsts.pop_first() {
            let Some(held) = self.take_up_group(meta, first).await? else { continue };
            if !is_planted(Mutation::ChildBesideParent) {
                for covered in held.shards() {
                    firsts.remove(&covered);
                }
            }
            firsts.extend(held.after().filter(|next| next.number() < meta.shard_count.get()));
        }
        Ok(())
    }

    /// Answers the shards whose keys the group has on this node.
    async fn take_up_group(&self, meta: &Meta, first: ShardId) -> Result<Option<Span>, Error> {
        let (node, span) = (self.node(), meta.span(first));
        let (id, replica) = (span.group(), meta.replica(first, node));
        self.leave_former(span, replica).await?;
        if !self.is_known(id) {
            let (is_placed, split) = (meta.placement.contains_key(&first), meta.split_at(first));
            let belongs = if is_placed || split.is_some() {
                meta.hosts(first, node)
            } else {
                self.stored(span)?.is_some()
            };
            if !belongs {
                return Ok(None);
            }
            self.start_group(span, replica.incarnation()).await?;
            // A replica that joins an existing group must not found it again. A restored group is founded by the replica that
            // gets the records, and one that was split off by the replicas that had them.
            let arrives = meta.membership.moves.get(&first).is_some_and(|m| m.to == node);
            let founds = is_placed && split.is_none() && !arrives && meta.restoring.is_none();
            if let Some(group) = self.get(id).filter(|_| founds) {
                let founding = bootstrap::run(self.clone(), group, founders(meta, first));
                self.spawn(Finite("group bootstrap"), founding);
            }
        }
        match self.get(id) {
            Some(group) => Ok(Some(group.span())),
            None => Ok(Some(self.stored(span)?.unwrap_or(span))),
        }
    }
}

/// Updates the rates until it is dropped.
async fn measure_load(groups: Groups) {
    loop {
        let begun = Instant::now();
        sleep(load::INTERVAL).await;
        let interval = begun.elapsed();
        for group in groups.watch().borrow().values() {
            group.meter().take(interval);
        }
    }
}
