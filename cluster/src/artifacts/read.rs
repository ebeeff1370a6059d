//! Reads artifacts at any node, in checked blocks.
//!
//! A block comes from memory or from this node's folder. If it is missing there or fails its checksum, the node fetches the whole
//! part from another place and stores it. So a read also repairs.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::firmware::Artifact;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tracing::debug;

use super::digest::{Digest, File};
use super::manifest::Manifest;
use super::places::{ArtifactLocation, CALL_TIMEOUT};
use super::{Artifacts, BLOCK_BYTES, PART_BYTES, unavailable};
use crate::error::Error;
use crate::metrics;

const BLOCKS_PER_PART: usize = PART_BYTES / BLOCK_BYTES;

/// An open artifact. It holds no file, and is cheap to clone.
#[derive(Debug, Clone)]
pub struct ArtifactReader {
    artifacts: Arc<Artifacts>,
    digest: Digest,
    manifest: Arc<Manifest>,
}

impl ArtifactReader {
    pub fn artifact(&self) -> &Artifact {
        &self.manifest.artifact
    }

    /// Checked bytes, at most 64 KiB in each item. The stream reads only when it is polled, and ends after an error. The range is
    /// cut off at the end of the artifact.
    pub fn read(&self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, Error>> {
        let end = range.end.min(self.artifact().size);
        let next = move |(reader, at): (Self, u64)| async move {
            if at >= end {
                return Ok(None);
            }
            let block = reader.block((at / BLOCK_BYTES as u64) as usize).await?;
            let skipped = at % BLOCK_BYTES as u64;
            let length = (block.len() as u64 - skipped).min(end - at);
            let bytes = block.slice(skipped as usize..(skipped + length) as usize);
            Ok(Some((bytes, (reader, at + length))))
        };
        stream::try_unfold((self.clone(), range.start), next).boxed()
    }

    async fn block(&self, number: usize) -> Result<Bytes, Error> {
        let key = (self.manifest.parts[number / BLOCKS_PER_PART], number % BLOCKS_PER_PART);
        self.artifacts.blocks.get(key, || self.clone().load(number)).await
    }

    async fn load(self, number: usize) -> Result<Bytes, Error> {
        let Self { artifacts, digest, manifest } = self;
        let part = manifest.parts[number / BLOCKS_PER_PART];
        let left = manifest.artifact.size - number as u64 * BLOCK_BYTES as u64;
        let start = number % BLOCKS_PER_PART * BLOCK_BYTES;
        let end = start + left.min(BLOCK_BYTES as u64) as usize;
        let is_intact = |block: &[u8]| crc32fast::hash(block) == manifest.checksums[number];

        let permit = acquire(&artifacts.reads).await?;
        let stored = artifacts.get_range(digest, File::Part(part), start as u64..end as u64).await;
        drop(permit);
        if let Some(block) = stored.ok().filter(|b| b.len() == end - start && is_intact(b)) {
            return Ok(block);
        }
        let loader = Arc::clone(&artifacts);
        let fetch = || async move { loader.fetch(digest, File::Part(part)).await };
        let whole = artifacts.parts.get(part, fetch).await?;
        // A copy, because a slice would keep the whole part in memory for a slow client.
        let block = whole.get(start..end).filter(|b| is_intact(b)).map(Bytes::copy_from_slice);
        block.ok_or_else(|| unavailable(format!("artifact {digest} does not match its manifest")))
    }
}

impl Artifacts {
    pub(crate) async fn open(self: Arc<Self>, digest: Digest) -> Result<ArtifactReader, Error> {
        let loader = Arc::clone(&self);
        let load = || async move { loader.manifest(digest).await.map(Arc::new) };
        let manifest = self.manifests.get(digest, load).await?;
        self.opened.touch(digest);
        Ok(ArtifactReader { artifacts: self, digest, manifest })
    }

    pub(super) async fn manifest(&self, artifact: Digest) -> Result<Manifest, Error> {
        let bytes = self.fetch(artifact, File::Manifest).await?;
        Manifest::decode(artifact, &bytes).ok_or_else(|| lost(artifact))
    }

    /// A checked file from any place. This node keeps a copy if it can.
    pub(super) async fn fetch(&self, artifact: Digest, file: File) -> Result<Bytes, Error> {
        let _permit = acquire(&self.fetches).await?;
        let (bytes, place) = self.find(artifact, file).await?;
        if place != ArtifactLocation::Here
            && let Err(error) =
                self.put(ArtifactLocation::Here, artifact, file, bytes.clone()).await
        {
            debug!(%artifact, %file, %error, "a fetched file is not kept");
        }
        Ok(bytes)
    }

    /// Tries this node, the bucket, then the peers. The error is that of the first place that has failed.
    pub(super) async fn find(
        &self,
        artifact: Digest,
        file: File,
    ) -> Result<(Bytes, ArtifactLocation), Error> {
        let mut places = vec![ArtifactLocation::Here];
        places.extend(self.settings.bucket.as_ref().map(|_| ArtifactLocation::Bucket));
        // Each node begins with its successor, so that not all ask the same one.
        let meta = self.meta()?;
        let (before, after): (Vec<_>, Vec<_>) =
            meta.members.keys().copied().partition(|node| *node <= self.node);
        let peers = after.into_iter().chain(before).filter(|node| *node != self.node);
        places.extend(peers.map(ArtifactLocation::Peer));

        let mut failure = None;
        for place in places {
            match self.get(place, artifact, file).await {
                Ok(Some(bytes)) => {
                    if place != ArtifactLocation::Here {
                        metrics::artifact_fetched(bytes.len());
                    }
                    return Ok((bytes, place));
                }
                Ok(None) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| lost(artifact)))
    }
}

async fn acquire(permits: &Semaphore) -> Result<SemaphorePermit<'_>, Error> {
    let permit = timeout(CALL_TIMEOUT, permits.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| Error::Busy { what: "the queue for reads of artifacts".to_owned() })
}

fn lost(artifact: Digest) -> Error {
    unavailable(format!("there is no complete copy of artifact {artifact}: upload it again"))
}
