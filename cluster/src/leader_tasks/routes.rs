//! Runs a consumer for each route in each shard, and removes the cursors of deleted routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_core::definitions::{Definition, Kind, Receiver, Route};
use drover_core::ids::Etag;
use drover_core::shard_operations::SavePosition;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::debug;

use super::supervisor::{ACTIVE_INTERVAL, IDLE_INTERVAL, LeaderTask, Plan};
use crate::clock::Clock as _;
use crate::consumers::consumer::Consumer;
use crate::consumers::{MakeSink, metrics};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::shard::leader::ShardLeader;
use crate::storage::consumers::{self, cursor, origin};
use crate::storage::dead_letters::replay_cursor;

impl Cluster {
    /// Lets this node run the consumers of routes, for the shards that it leads. `hub` is the host name of this hub.
    pub fn follow_routes(&self, hub: &str, make: MakeSink) {
        self.supervise(RunRoutes { hub: hub.into(), make, enabled: BTreeMap::new() });
    }
}

struct RunRoutes {
    hub: Arc<str>,
    make: MakeSink,
    /// By the names of their cursors.
    enabled: BTreeMap<String, Arc<Definition>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// Delivers the events of this version of a route.
    Deliver { cursor: String, version: Etag },
    /// Runs once for each list of routes, which these versions identify.
    CleanUp(Vec<Etag>),
}

impl LeaderTask for RunRoutes {
    type Leader = ShardLeader;
    type Key = Key;

    fn plan(&mut self, cluster: &Cluster) -> Plan<Key> {
        let shared = cluster.shared.arc();
        let mut routes = shared.groups.definitions().all_of(Kind::Route);
        let clean_up = Key::CleanUp(routes.iter().map(|route| route.etag).collect());
        let sends = |route: &Route| route.is_enabled && route.receiver != Receiver::BuiltIn;
        routes.retain(|definition| definition.route().is_some_and(sends));
        self.enabled = routes.into_iter().map(|route| (cursor(&route), route)).collect();

        let leaders = ShardLeader::all(&shared).into_iter();
        let cursors = self.enabled.keys();
        let wanted = leaders
            .flat_map(|leader| cursors.clone().map(move |name| (leader.shard, name.clone())));
        metrics::consumer_health(
            &shared.consumer_states.keep(&wanted.collect(), shared.clock.now()),
        );

        let deliver = self
            .enabled
            .iter()
            .map(|(cursor, route)| Key::Deliver { cursor: cursor.clone(), version: route.etag });
        Plan::new(deliver.chain([clean_up]), !self.enabled.is_empty())
    }

    fn run(&self, _: Cluster, leader: ShardLeader, key: Key) -> BoxFuture<'static, ()> {
        let Key::Deliver { cursor, .. } = key else { return Box::pin(clean_up(leader)) };
        let (hub, make) = (Arc::clone(&self.hub), Arc::clone(&self.make));
        let definition = Arc::clone(&self.enabled[&cursor]);
        Box::pin(async move {
            let ShardLeader { shared, shard, .. } = &leader;
            while let Some(route) = definition.route() {
                match make(route) {
                    Ok(sink) => {
                        let (name, hub) = (cursor.clone(), Arc::clone(&hub));
                        Consumer::new(leader.clone(), name, hub, route.clone(), sink).run().await;
                    }
                    Err(problem) => {
                        shared.consumer_states.set_problem(
                            *shard,
                            &cursor,
                            problem,
                            shared.clock.now(),
                        );
                    }
                }
                sleep(ACTIVE_INTERVAL).await;
            }
        })
    }
}

async fn clean_up(leader: ShardLeader) {
    while let Err(error) = forget_deleted(&leader).await {
        debug!(shard = %leader.shard, %error, "the cursors of deleted routes will be removed later");
        sleep(IDLE_INTERVAL).await;
    }
}

async fn forget_deleted(leader: &ShardLeader) -> Result<(), Error> {
    let definitions = leader.shared.groups.definitions();
    // Taken before the list, so that a route which is created in between does not count as deleted.
    let newest = *definitions.newest().borrow();
    let cursors = definitions.all_of(Kind::Route).into_iter().map(|route| cursor(&route));
    let known: BTreeSet<String> = cursors.flat_map(|name| [replay_cursor(&name), name]).collect();
    for name in leader.read(consumers::names)? {
        // This node may not know a new route yet. Cursors without an origin belong to no route.
        if !known.contains(&name) && origin(&name).is_some_and(|origin| origin <= newest) {
            leader.commit(SavePosition { consumer: name, next: None }).await?;
        }
    }
    Ok(())
}
