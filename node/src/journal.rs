//! Keeps the journal of revocations in `backup.url` (decision 135).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_base::config;
use drover_base::encryption::KeyFile;
use drover_cli::Failure;
use drover_cli::backup::{Target, journal};
use drover_cluster::Cluster;
use drover_cluster::features::restores::revocations::{JournalStore, StoredParts};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::error;

/// Requests write their own parts. This is for those that a crash or a failure has left.
const INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub(crate) fn connect(cluster: &Cluster, settings: &config::Backup) {
    cluster.keep_journal_in(Arc::new(Store(settings.clone())));
}

/// Completes the journal again and again, and publishes why it cannot.
pub(crate) async fn keep_complete(cluster: Cluster, problem: watch::Sender<Option<String>>) {
    loop {
        let found = Box::pin(cluster.complete_journal()).await.err();
        let found = found.map(|it| format!("cannot write revocations: {it}"));
        let pause = if found.is_some() { RETRY_PAUSE } else { INTERVAL };
        if problem.send_replace(found.clone()).is_none() && found.is_some() {
            error!(problem = found, "a restore would lack the latest revocations");
        }
        sleep(pause).await;
    }
}

/// The key file is read for each call, because it may be rotated.
struct Store(config::Backup);

impl Store {
    fn open(&self) -> Result<(Target, Option<KeyFile>), Failure> {
        let mut target = Target::open(&self.0.url)?;
        let keys = (!self.0.unencrypted).then(|| KeyFile::read(&self.0.key_file)).transpose()?;
        target.key = keys.as_ref().map(|keys| keys.current().clone());
        Ok((target, keys))
    }
}

fn explained<'a, T: 'a>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'a,
) -> BoxFuture<'a, Result<T, String>> {
    Box::pin(async move { work.await.map_err(|failure| failure.to_string()) })
}

impl JournalStore for Store {
    fn names(&self, folder: String) -> BoxFuture<'_, Result<Vec<String>, String>> {
        explained(async move {
            let (target, _) = self.open()?;
            journal::names(&target, &folder).await
        })
    }

    fn write(&self, name: String, content: Bytes) -> BoxFuture<'_, Result<(), String>> {
        explained(async move {
            let (target, _) = self.open()?;
            journal::write(&target, &name, content.into()).await
        })
    }

    fn read_all(&self) -> BoxFuture<'_, Result<StoredParts, String>> {
        explained(async move {
            let (target, keys) = self.open()?;
            journal::read(&target, keys.as_ref(), self.0.unencrypted).await
        })
    }
}
