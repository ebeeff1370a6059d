//! Notices that this node keeps clients waiting, so that rules do not take their devices for silent (P12, decision 99).
//!
//! The node's heartbeats report it, and the leader of each shard records an outage (`leader_tasks::heartbeats`).

use drover_core::ids::{DeviceId, ShardCount, ShardId};
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::overload::flow_control::UNHEARD_WAIT;

impl Cluster {
    /// Reports that this node keeps an authenticated sender waiting. Its shard has an outage for the next ten seconds.
    /// If it is a back end whose topics name devices, all shards have one.
    pub fn note_lag(&self, sender: &DeviceId) {
        let Ok(shard) = self.shard_of(sender) else { return };
        self.note_lag_in((!self.names_devices(sender)).then_some(shard));
        self.shared.sessions.note_late(shard, sender);
    }

    /// `None`: in all shards.
    pub(super) fn note_lag_in(&self, shard: Option<ShardId>) {
        let all = self.shard_count().into_iter().flat_map(ShardCount::shards);
        for shard in all.filter(|it| shard.is_none_or(|shard| shard == *it)) {
            self.shared.flow_control.note_lag(shard);
        }
    }

    /// Reports that this node has shed or delayed a client that is not authenticated yet. All shards have an outage for the next
    /// ten seconds, but for at most 15 minutes an hour. It takes one short lock.
    pub fn note_shed_login(&self) {
        self.shared.flow_control.note_delayed_login();
    }

    /// Runs work that an authenticated back end waits for. If its topics name devices, a long wait or a failure counts as lag.
    pub async fn excusing<T>(
        &self,
        session: &DeviceId,
        work: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        let note = || {
            if self.names_devices(session) {
                self.note_lag(session);
            }
        };
        noting(work, note).await
    }

    /// Runs a request of an authenticated sender. A long wait or a failure counts as lag.
    pub(crate) fn noting_lag<T>(
        &self,
        sender: &DeviceId,
        request: impl Future<Output = Result<T, Error>> + Unpin,
    ) -> impl Future<Output = Result<T, Error>> {
        noting(request, move || self.note_lag(sender))
    }

    pub(super) fn names_devices(&self, session: &DeviceId) -> bool {
        session.client_names().is_some_and(|(user, _)| {
            self.trust().mqtt_users.get(&user).is_some_and(|it| it.devices_in_topics().is_some())
        })
    }
}

/// Calls `note` if the work fails through the hub's fault, and every two seconds while it lasts: a timer may expire meanwhile.
pub(super) async fn noting<T>(
    mut work: impl Future<Output = Result<T, Error>> + Unpin,
    note: impl Fn(),
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        let waited = timeout(UNHEARD_WAIT, &mut work).await;
        let has_failed = matches!(&waited, Ok(Err(error)) if error.is_hubs_fault());
        if has_failed || began.elapsed() >= UNHEARD_WAIT {
            note();
        }
        if let Ok(answer) = waited {
            return answer;
        }
    }
}
