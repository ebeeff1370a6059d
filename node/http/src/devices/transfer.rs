//! Moves the content of one upload into the store. Memory is limited, and a slow client does not delay others (P6).
//!
//! A transfer needs a slot while it has a part in memory, and waits only briefly for its client meanwhile. What has arrived by
//! then goes into the store as a piece, and the slot is free again. The pieces are put together at the end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::admission::{Holder, Pool};
use futures::stream::{self, Fuse};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{Attributes, ObjectStore, ObjectStoreExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::files::{Content, Error};
use crate::azure::request::READ_AHEAD_BYTES;

/// Files of this size are written at once, larger ones in parts of it. S3 wants at least 5 MiB.
const PART_BYTES: usize = 5 * 1024 * 1024;
/// Each slot needs up to three parts in memory.
const SLOTS: usize = 16;
/// How long a transfer that has a slot waits for its client.
const CLIENT_TIME_MAX: Duration = Duration::from_secs(1);

/// The slots of a node.
pub(super) fn slots() -> Pool {
    Pool::new("file uploads", SLOTS)
}

/// Writes one object. It appears whole or not at all.
pub(super) struct Transfer<'a> {
    pub(super) store: &'a Arc<dyn ObjectStore>,
    pub(super) slots: &'a Pool,
    pub(super) holder: Holder,
    pub(super) path: &'a Path,
    pub(super) attributes: Attributes,
}

impl Transfer<'_> {
    /// Writes what a client sends. The pieces go into `folder`.
    pub(super) async fn receive(&self, content: Content<'_>, folder: &Path) -> Result<(), Error> {
        let mut pieces = Vec::new();
        let received = self.collect(content.fuse(), folder, &mut pieces).await;
        for piece in pieces {
            // The sweep of old blocks deletes what is left.
            self.store.delete(&piece).await.ok();
        }
        received
    }

    /// Writes content that comes from the store itself.
    pub(super) async fn copy(&self, content: Content<'_>) -> Result<(), Error> {
        let _slot = self.slots.take(&self.holder, 1).await;
        self.write(content).await
    }

    async fn collect(
        &self,
        mut content: Fuse<Content<'_>>,
        folder: &Path,
        pieces: &mut Vec<Path>,
    ) -> Result<(), Error> {
        loop {
            let mut part = Vec::new();
            // A client that sends next to nothing takes no slot.
            fill(&mut part, &mut content, READ_AHEAD_BYTES).await?;
            let _slot = self.slots.take(&self.holder, 1).await;
            timeout(CLIENT_TIME_MAX, fill(&mut part, &mut content, PART_BYTES))
                .await
                .unwrap_or(Ok(()))?;
            if content.is_done() {
                let read = |piece: Path| async move {
                    Ok::<_, Error>(self.store.get(&piece).await?.into_stream().map_err(Error::from))
                };
                let earlier = stream::iter(pieces.clone()).then(read).try_flatten();
                return self
                    .write(earlier.chain(stream::iter([Ok(Bytes::from(part))])).boxed())
                    .await;
            }
            let piece = folder.clone().join(format!("piece-{:x}", rand::random::<u128>()));
            pieces.push(piece.clone());
            self.store.put(&piece, part.into()).await?;
        }
    }

    /// Reads no faster than the store writes.
    async fn write(&self, mut content: Content<'_>) -> Result<(), Error> {
        let mut file =
            BufWriter::with_capacity(Arc::clone(self.store), self.path.clone(), PART_BYTES)
                .with_max_concurrency(1)
                .with_attributes(self.attributes.clone());
        let copied = async {
            while let Some(chunk) = content.try_next().await? {
                file.put(chunk).await?;
            }
            Ok(())
        };
        if let Err(problem) = copied.await {
            // Parts that cannot be deleted now are no file, and buckets have rules to delete them.
            file.abort().await.ok();
            return Err(problem);
        }
        file.shutdown().await.map_err(|error| {
            Error::Store(object_store::Error::Generic { store: "uploads", source: Box::new(error) })
        })
    }
}

/// Waits for the beginning of the content, so that a request that sends next to nothing does not block its device's other uploads.
pub(super) async fn prefetched(content: Content<'_>) -> Result<Content<'_>, Error> {
    let (mut rest, mut first) = (content.fuse(), Vec::new());
    fill(&mut first, &mut rest, READ_AHEAD_BYTES).await?;
    Ok(stream::iter([Ok(Bytes::from(first))]).chain(rest).boxed())
}

/// Reads until the part has `bytes`, or the content ends. Nothing is lost if the future is dropped.
async fn fill(
    part: &mut Vec<u8>,
    content: &mut Fuse<Content<'_>>,
    bytes: usize,
) -> Result<(), Error> {
    while part.len() < bytes
        && let Some(chunk) = content.try_next().await?
    {
        part.extend_from_slice(&chunk);
    }
    Ok(())
}
