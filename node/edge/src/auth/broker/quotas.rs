//! Limits what an MQTT user has in all shards together: its sessions, or the devices that it has created.
//!
//! A count reads every shard, so a node takes a share of the free room and counts again when that is used. Near the limit it
//! counts each time. Nodes do not coordinate: logins at several nodes in the same moment can pass the limit by a few.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Error;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a count is used.
const VALID_FOR: Duration = Duration::from_secs(1);
/// After a count, a node may use one in this many of the free places.
const SHARES: usize = 16;

/// By the name of the user. Only clients that have proved a user's password add an entry.
#[derive(Debug, Default)]
pub(in crate::auth) struct Quotas {
    by_user: parking_lot::Mutex<BTreeMap<String, Arc<Mutex<Quota>>>>,
    /// How long a user that has reached its limit is refused without a new count.
    full_for: Duration,
}

#[derive(Debug, Default)]
struct Quota {
    /// Places that need no new count, and until when.
    share: Option<(usize, Instant)>,
    full_until: Option<Instant>,
    /// Each [`Reservation`] holds a clone.
    pending: Arc<()>,
}

/// Room for one more. Keep it until the new record is committed, so that counts include it.
#[derive(Debug)]
pub(super) struct Reservation {
    _pending: Arc<()>,
}

impl Quotas {
    /// For room that single messages ask for. They come too often to count for each.
    pub(in crate::auth) fn for_messages() -> Self {
        Self { full_for: 5 * VALID_FOR, ..Self::default() }
    }

    /// `None`: the user has reached the limit. `count` is awaited only if a new count is needed.
    pub(super) async fn take(
        &self,
        user: &str,
        limit: usize,
        count: impl Future<Output = Result<usize, Error>>,
    ) -> Result<Option<Reservation>, Error> {
        let quota = Arc::clone(self.by_user.lock().entry(user.to_owned()).or_default());
        let mut quota = quota.lock().await;
        if quota.full_until.is_some_and(|until| Instant::now() < until) {
            return Ok(None);
        }
        let share = quota.share.filter(|(places, until)| *places > 0 && Instant::now() < *until);
        let (places, until) = if let Some(share) = share {
            share
        } else {
            let pending = Arc::strong_count(&quota.pending) - 1;
            let free = limit.saturating_sub(pending + count.await?);
            (free.div_ceil(SHARES), Instant::now() + VALID_FOR)
        };
        quota.share = Some((places.saturating_sub(1), until));
        quota.full_until = (places == 0).then(|| Instant::now() + self.full_for);
        Ok((places > 0).then(|| Reservation { _pending: Arc::clone(&quota.pending) }))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn logins_in_progress_count_and_few_of_them_read_the_shards() {
        let (quotas, counts) = (Quotas::default(), Cell::new(0));
        let stored = || async {
            counts.set(counts.get() + 1);
            Ok(100)
        };
        let mut places = Vec::new();
        while let Some(place) = quotas.take("a", 1_000, stored()).await.expect("it counts") {
            places.push(place);
        }
        assert_eq!(places.len(), 900);
        assert!(counts.get() < 100, "{counts:?}");
        assert!(matches!(quotas.take("b", 1_000, stored()).await, Ok(Some(_))));
        places.pop();
        assert!(matches!(quotas.take("a", 1_000, stored()).await, Ok(Some(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn messages_beyond_the_limit_cause_no_count_for_a_while() {
        let quotas = Quotas::for_messages();
        assert!(matches!(quotas.take("a", 1, async { Ok(1) }).await, Ok(None)));
        assert!(matches!(quotas.take("a", 1, async { Ok(0) }).await, Ok(None)));
        tokio::time::advance(quotas.full_for).await;
        assert!(matches!(quotas.take("a", 1, async { Ok(0) }).await, Ok(Some(_))));
    }
}
