//! Takes the steps of notifications for the alarms of groups, on behalf of the alarms that they hold in one shard.
//!
//! A group's devices are in all shards, and only their own shards have their tags and their acknowledgements. So each shard asks
//! for the steps that its devices need. If several ask for the same step, it is taken once.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use drover_core::ids::DeviceId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::calls::{Caller, DEVICES_AT_ONCE};
use super::details::Subjects;
use crate::error::Error;
use crate::features::rules::common_alarms::pause_after;
use crate::raft::timer_coalescing::sleep_aligned;

/// A notification selects the device of a suppressed alarm that no person has attended to.
#[derive(Debug)]
pub(super) struct Need {
    pub(super) group: DeviceId,
    pub(super) rule: String,
    /// Its place in [`Caller::notifications`].
    pub(super) notification: usize,
}

#[derive(Debug, Default)]
pub(super) struct Needs(Mutex<BTreeMap<DeviceId, Vec<Need>>>);

impl Needs {
    /// Replaces those of a device.
    pub(super) fn set(&self, device: &DeviceId, needs: Vec<Need>) {
        if needs.is_empty() {
            self.0.lock().remove(device);
        } else {
            self.0.lock().insert(device.clone(), needs);
        }
    }

    pub(super) fn has(&self, device: &DeviceId) -> bool {
        self.0.lock().contains_key(device)
    }

    /// The notifications for each group and rule.
    fn by_alarm(&self) -> Vec<((DeviceId, String), BTreeSet<usize>)> {
        let (all, mut joined) = (self.0.lock(), BTreeMap::<_, BTreeSet<_>>::new());
        for Need { group, rule, notification } in all.values().flatten() {
            joined.entry((group, rule)).or_default().insert(*notification);
        }
        joined.into_iter().map(|((group, rule), it)| ((group.clone(), rule.clone()), it)).collect()
    }
}

impl Caller {
    /// Reads nothing while there are no needs.
    pub(super) async fn serve_groups(&self, needs: &Needs) -> Infallible {
        loop {
            let began = Instant::now();
            for some in needs.by_alarm().chunks(DEVICES_AT_ONCE) {
                let reviews: Vec<_> =
                    some.iter().map(|((id, rule), it)| self.review_group(id, rule, it)).collect();
                if let Some(error) = join_all(reviews).await.into_iter().find_map(Result::err) {
                    debug!(%error, "a step of a notification for a group will be taken later");
                }
            }
            let (pause, is_idle) = (pause_after(began), needs.0.lock().is_empty());
            let pause = if is_idle { sleep_aligned(pause) } else { sleep(pause) };
            pause.await;
        }
    }

    async fn review_group(
        &self,
        group: &DeviceId,
        rule: &str,
        notifications: &BTreeSet<usize>,
    ) -> Result<(), Error> {
        let alarm = self.cluster.alarm_of_group(group, rule).await?;
        let Some(alarm) = alarm else { return Ok(()) };
        let now = self.cluster.now();
        let outages = self.outages(now)?;
        let calls =
            notifications.iter().map(|it| self.notifications[*it].next_call(&alarm, now, &outages));
        let due: Vec<_> = calls.flatten().filter(|call| call.at <= now).collect();
        if due.is_empty() {
            return Ok(());
        }
        let subjects = Subjects::read(&self.cluster, &self.leader, group, &alarm).await?;
        self.notify(group, &alarm, &subjects, due).await
    }
}
