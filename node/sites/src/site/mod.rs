//! Runs this hub's uplink, at the leader of the shard that has the hub's own alarms.
//!
//! | file | does |
//! |---|---|
//! | `connection` | one connection: when to send which frame |
//! | `backlog` | reads the streams from the centre's positions on |
//! | `entries` | turns their items into the entries of a batch |
//! | `states` | the present state of devices, which passes the backlog |
//! | `orders` | carries out the centre's requests |

mod backlog;
mod connection;
mod entries;
mod orders;
mod states;

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::features::sites::UplinkState;
use drover_cluster::{Cluster, Error};
use drover_core::alarm::hub;
use drover_core::backoff::Backoff;
use drover_core::definitions::{Definition, Kind, Uplink};
use drover_core::ids::stable_hash;
use drover_core::sites::CONSUMER_GROUP;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::{End, Wire, hub_id, line, unless_refused};

/// How soon a new leader, or a change of the uplink, is noticed.
const CHECK_PERIOD: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// Never ends. Start it only when the hub is live, because a restore loses the marks of commands.
///
/// `dial` connects to the centre, moves frames until that fails, and returns the reason.
pub async fn run<F: Future<Output = String>>(cluster: Cluster, dial: impl Fn(Uplink, Wire) -> F) {
    let wanted = || {
        let definition = cluster.all_definitions(Kind::Uplink).pop();
        definition.filter(|_| cluster.leads(&hub::id()))
    };
    let (started, mut has_run) = (Instant::now(), false);
    loop {
        let mut definitions = cluster.watch_definitions();
        definitions.mark_unchanged();
        let Some(definition) = wanted() else {
            let is_defined = !cluster.all_definitions(Kind::Uplink).is_empty();
            if has_run && !is_defined {
                has_run = Box::pin(delete_cursor(&cluster)).await.is_err();
            }
            // The channel is closed until this node has opened the definitions.
            if is_defined || has_run || definitions.changed().await.is_err() {
                sleep(CHECK_PERIOD).await;
            }
            continue;
        };
        has_run = true;
        let changed = async {
            while wanted().is_some_and(|it| it.etag == definition.etag) {
                sleep(CHECK_PERIOD).await;
            }
        };
        let is_enabled = definition.uplink().is_some_and(|it| it.is_enabled);
        tokio::select! {
            () = changed => {}
            () = Box::pin(keep_connected(&cluster, Arc::clone(&definition), started, &dial)), if is_enabled => {}
        }
        cluster.set_uplink_state(None);
    }
}

/// Without an uplink, its consumer group would warn of gaps for ever.
async fn delete_cursor(cluster: &Cluster) -> Result<(), Error> {
    for shard in cluster.meta().ok_or(Error::NotInitialized)?.shard_count.shards() {
        if cluster.stream_state(shard).await?.cursor(CONSUMER_GROUP).is_some() {
            unless_refused(cluster.delete_cursor(shard, CONSUMER_GROUP.to_owned()).await)?;
        }
    }
    Ok(())
}

async fn keep_connected<F: Future<Output = String>>(
    cluster: &Cluster,
    definition: Arc<Definition>,
    started: Instant,
    dial: &impl Fn(Uplink, Wire) -> F,
) {
    let uplink = definition.uplink().expect("it has this kind");
    let mut backoff = BACKOFF;
    let mut state = UplinkState { since: cluster.now(), ..UplinkState::default() };
    loop {
        cluster.set_uplink_state(Some(state.clone()));
        let (line, wire) = line();
        let end = {
            let mut talking =
                Box::pin(connection::run(cluster, &definition, started, line, &mut state));
            tokio::select! {
                end = &mut talking => end,
                // The centre's last frame says more than the end of the socket.
                reason = dial(uplink.clone(), wire) => match talking.await {
                    End::Lost => End::Failed(reason),
                    end @ (End::Refused(_) | End::Failed(_)) => end,
                },
            }
        };
        if state.is_connected {
            backoff.reset();
            (state.is_connected, state.since) = (false, cluster.now());
        }
        let problem = Some(end.to_string());
        if state.problem == problem {
            debug!(reason = %end, "the uplink is still down");
        } else {
            warn!(reason = %end, "the uplink is down");
        }
        state.problem = problem;
        cluster.set_uplink_state(Some(state.clone()));
        // Sites that have lost the same centre do not return together.
        sleep(backoff.next_delay().mul_f64(jitter(cluster))).await;
    }
}

/// From 0.5 to 1. It is a hash, so that a seed of the simulation repeats it.
fn jitter(cluster: &Cluster) -> f64 {
    let hub = hub_id(cluster).unwrap_or_default();
    let hash = stable_hash(cluster.now().get().to_le_bytes().into_iter().chain(hub.bytes()));
    0.5 + f64::from((hash % 500) as u32) / 1_000.0
}
