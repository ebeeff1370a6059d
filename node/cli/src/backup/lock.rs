//! The lock of a target. One program at a time changes a target, so pruning never removes a file that a running backup needs.
//!
//! Not every store has conditional writes. So a program writes an object of its own, and has the lock if it then lists no other
//! one. The objects are empty, so that a full disk can be pruned. Their ages come from the clock of the target alone.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::progress::Progress;
use super::target::Target;
use crate::Failure;

const LOCKS: &str = "locks";
const RENEWAL: Duration = Duration::from_secs(10);
/// The owner of a lock that was not renewed for this long counts as dead.
const STALE_MS: u64 = 120_000;

pub struct Lock<'a> {
    pub(super) target: &'a Target,
    name: String,
}

impl<'a> Lock<'a> {
    /// No two running programs may have the same `owner`. A restarted one need not wait for its own stale lock.
    pub fn new(target: &'a Target, owner: &str) -> Self {
        Self { target, name: format!("{LOCKS}/{owner}") }
    }

    /// Waits for the lock, and renews it during `work`. Call [`Self::release`] afterwards, even if this was cancelled.
    pub async fn hold<T>(
        &self,
        progress: &Progress,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.target.prepare().await?;
        while let Some(other) = self.try_acquire().await? {
            progress.wait_for(&other);
            let pause = Duration::from_millis(rand::random_range(500..5_000));
            sleep(pause).await;
        }
        // A renewal is not cancelled, because it could then arrive after the release.
        let ended = CancellationToken::new();
        let renewing = async {
            while timeout(RENEWAL, ended.cancelled()).await.is_err() {
                self.renew().await?;
            }
            Ok::<_, Failure>(())
        };
        let working = async {
            let done = work.await;
            ended.cancel();
            Ok(done)
        };
        futures::future::try_join(renewing, working).await?.1
    }

    /// Returns the lock that is in the way.
    async fn try_acquire(&self) -> Result<Option<String>, Failure> {
        self.target.put(&self.name, Vec::new()).await?;
        let mut others = self.target.list(LOCKS).await?;
        let now_ms = others.remove(&self.name).ok_or_else(|| self.lost())?.written_ms;
        for (name, other) in others {
            if now_ms.abs_diff(other.written_ms) < STALE_MS {
                self.release().await;
                return Ok(Some(name));
            }
            self.target.delete(name).await?;
        }
        Ok(None)
    }

    /// Fails if another program has broken the lock. Call it before each step that relies on the lock.
    pub(super) async fn renew(&self) -> Result<(), Failure> {
        if !self.target.list(LOCKS).await?.contains_key(&self.name) {
            return Err(self.lost());
        }
        self.target.put(&self.name, Vec::new()).await
    }

    pub async fn release(&self) {
        // If this fails, the lock becomes stale.
        drop(timeout(RENEWAL, self.target.delete(self.name.clone())).await);
    }

    fn lost(&self) -> Failure {
        Failure::Failed(format!("another program has taken the lock of {}", self.target.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stale_lock_is_broken_and_its_owner_notices() {
        let folder = tempfile::tempdir().unwrap();
        let target = Target::open(folder.path().to_str().unwrap()).unwrap();
        let (one, other) = (Lock::new(&target, "one"), Lock::new(&target, "other"));
        assert_eq!(one.try_acquire().await.unwrap(), None);
        assert_eq!(other.try_acquire().await.unwrap().as_deref(), Some("locks/one"));
        one.renew().await.unwrap();
        let file = std::fs::File::open(folder.path().join("locks/one")).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(other.try_acquire().await.unwrap(), None);
        one.renew().await.unwrap_err();
    }
}
