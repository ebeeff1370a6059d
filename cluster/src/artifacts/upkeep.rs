//! The upkeep of a node's artifacts: fetches missing files, finds damaged ones, and removes garbage.
//!
//! Each pass compares the files with the definitions and does what is missing. An artifact is removed only if the leader of the
//! meta group confirms that no firmware names it, and no upload has touched it for the grace time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::GroupId;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::Artifacts;
use super::digest::{Digest, File};
use super::places::ArtifactLocation;
use crate::error::Error;
use crate::metrics;

/// Time between two passes. A change of firmware starts one at once.
const INTERVAL: Duration = Duration::from_mins(1);
/// The same after a repair has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time from the start of a node to its first scrub, and between two scrubs.
const FIRST_SCRUB: Duration = Duration::from_mins(30);
const SCRUB_INTERVAL: Duration = Duration::from_hours(24);
/// Pause after each file of a scrub. It limits the scrub to 20 MiB per second.
const SCRUB_PAUSE: Duration = Duration::from_millis(50);

impl Artifacts {
    /// Repairs and collects until the node stops.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let mut newest = self.groups.definitions().newest();
        let mut leading = None;
        loop {
            let referenced = self.referenced();
            let is_whole = self.repair_all(&referenced).await;
            if let Err(error) = self.collect(&mut leading).await {
                debug!(%error, "unused artifacts are not removed yet");
            }
            let changed = async {
                while self.referenced() == referenced {
                    if newest.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = self.damaged.notified() => {}
                () = sleep(if is_whole { INTERVAL } else { RETRY_INTERVAL }) => {}
            }
            // This returns the memory after a roll-out. Downloads fill the caches again in milliseconds.
            self.manifests.clear();
            self.parts.clear();
            self.blocks.clear();
        }
    }

    /// Scrubs once a day, until the node stops.
    pub(crate) async fn scrub_daily(self: Arc<Self>) {
        sleep(FIRST_SCRUB).await;
        loop {
            self.scrub().await;
            sleep(SCRUB_INTERVAL).await;
        }
    }

    /// Reads every file of this node. Reading removes a damaged file and asks for a repair.
    pub(crate) async fn scrub(&self) {
        for artifact in self.referenced() {
            for file in self.folder().files(artifact).await.unwrap_or_default() {
                if let Err(error) = self.get(ArtifactLocation::Here, artifact, file).await {
                    warn!(%artifact, %file, %error, "a file of an artifact cannot be read");
                }
                sleep(SCRUB_PAUSE).await;
            }
        }
    }

    /// The artifacts that this node had whole at their last repair, sorted. `None`: the bucket keeps them.
    pub(crate) fn complete(&self) -> Option<Vec<String>> {
        let repairs = self.repairs.lock();
        let complete = repairs.iter().filter(|(_, result)| result.is_ok());
        self.settings.bucket.is_none().then(|| complete.map(|(id, _)| id.to_string()).collect())
    }

    /// Why a repair fails, for the status of the cluster.
    pub(crate) fn problem(&self) -> Option<String> {
        let repairs = self.repairs.lock();
        let error = repairs.values().find_map(|result| result.as_ref().err())?;
        Some(format!("firmware cannot be copied: {error}"))
    }

    /// Returns whether all repairs have succeeded.
    async fn repair_all(&self, referenced: &BTreeSet<Digest>) -> bool {
        self.repairs.lock().retain(|artifact, _| referenced.contains(artifact));
        let mut failed = 0;
        for artifact in referenced.iter().copied() {
            let result = match self.settings.bucket {
                Some(_) => self.repair_bucket(artifact).await,
                None => self.repair(artifact).await,
            };
            let before = self.repairs.lock().insert(artifact, result.clone());
            if let Err(error) = result {
                failed += 1;
                if !matches!(before, Some(Err(_))) {
                    warn!(%artifact, %error, "an artifact cannot be copied, and will be tried again");
                }
            }
        }
        metrics::artifacts_incomplete(failed);
        failed == 0
    }

    /// Fetches the files that this node lacks, and removes those of failed uploads.
    async fn repair(&self, artifact: Digest) -> Result<(), Error> {
        let files = self.manifest(artifact).await?.files();
        let mut stored = self.folder().files(artifact).await?;
        let mut result = Ok(());
        for file in &files {
            if !stored.insert(*file) {
                continue;
            }
            self.check_room()?;
            match self.find(artifact, *file).await {
                Ok((bytes, _)) => {
                    self.peers.snapshot_rate_limit().wait_for(bytes.len()).await;
                    self.put(ArtifactLocation::Here, artifact, *file, bytes).await?;
                }
                // The other parts are still worth a copy: the node that has this one may come back.
                Err(error) => result = result.and(Err(error)),
            }
        }
        let strays: Vec<File> = stored.difference(&files.into_iter().collect()).copied().collect();
        result.and(self.folder().remove(artifact, &strays).await)
    }

    /// Gives the bucket the files that only this node has. That also moves artifacts into a bucket that was configured later.
    /// Then removes this node's copy if nothing has opened it for the grace time.
    async fn repair_bucket(&self, artifact: Digest) -> Result<(), Error> {
        let cached = self.folder().files(artifact).await?;
        if cached.is_empty() {
            return Ok(());
        }
        let stored = self.store(ArtifactLocation::Bucket)?.files(artifact).await?;
        for file in cached.difference(&stored).copied() {
            if let Some(bytes) = self.get(ArtifactLocation::Here, artifact, file).await? {
                self.peers.snapshot_rate_limit().wait_for(bytes.len()).await;
                self.put(ArtifactLocation::Bucket, artifact, file, bytes).await?;
            }
        }
        if self.opened.is_over(artifact) {
            self.folder().remove(artifact, &Vec::from_iter(cached)).await?;
        }
        Ok(())
    }

    /// Removes garbage from this node's folder, and from the bucket if this node leads the meta group. `leading`: the term in
    /// which it leads, and since when.
    async fn collect(&self, leading: &mut Option<(u64, Instant)>) -> Result<(), Error> {
        for artifact in self.referenced() {
            self.needed.touch(artifact);
        }
        self.needed.prune();
        self.opened.prune();
        let term = self.groups.led(GroupId::Meta).map(|group| group.leadership().borrow().term);
        if term != leading.map(|(term, _)| term) {
            *leading = term.map(|term| (term, Instant::now()));
        }
        self.collect_in(ArtifactLocation::Here).await?;
        // An upload may have told only the former leader that it needs its files.
        let knows_uploads =
            leading.is_some_and(|(_, since)| since.elapsed() >= self.settings.grace);
        if self.settings.bucket.is_some() && knows_uploads {
            self.collect_in(ArtifactLocation::Bucket).await?;
        }
        Ok(())
    }

    async fn collect_in(&self, place: ArtifactLocation) -> Result<(), Error> {
        let store = self.store(place)?;
        for artifact in store.artifacts().await? {
            if !self.needed.is_over(artifact) {
                continue;
            }
            // For the bucket, the check also proves that this node still leads.
            let leader = if place == ArtifactLocation::Bucket {
                ArtifactLocation::Here
            } else {
                self.leader()?
            };
            if self.is_referenced(leader, artifact).await? {
                continue;
            }
            let files = Vec::from_iter(store.files(artifact).await?);
            let _exclusive = self.removal.write().await;
            if !files.is_empty() && self.needed.is_over(artifact) {
                info!(%artifact, ?place, "removing an artifact that no firmware names");
                store.remove(artifact, &files).await?;
            }
        }
        Ok(())
    }
}
