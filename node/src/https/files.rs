//! Where uploaded files are kept: in a folder, or in a bucket of S3, Azure Blob Storage or Google Cloud Storage.
//!
//! A file appears whole or not at all, as `DEVICE/NAME`. Clients may send it in blocks, in any order and to several nodes. So
//! blocks lie in the same store until the client names their order, and are then put together. Blocks of uploads that were never
//! finished are deleted after a day.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use drover_core::ids::DeviceId;
use drover_core::upload::UploadId;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::{interval, timeout};
use tracing::{debug, warn};
use url::Url;

use crate::azure_http::request::PAUSE_MAX;
use crate::bucket;
use crate::config;

/// The first part of a file's address, as Azure's storage clients build it.
pub(crate) const CONTAINER: &str = "uploads";
/// The folder of blocks. No device has this name, because ids have no spaces.
const BLOCKS: &str = "open uploads";
/// Files of this size are written at once, larger ones in parts of it. S3 wants at least 5 MiB.
const PART_BYTES: usize = 5 * 1024 * 1024;
/// Transfers at the same time. Each needs up to three parts in memory. Further ones wait, and so do their clients.
const TRANSFERS_MAX: usize = 16;
/// Blocks are kept longer than any upload may take.
const BLOCKS_AGE_MAX: Duration = Duration::from_hours(25);
const SWEEP_INTERVAL: Duration = Duration::from_hours(1);

/// The store of uploaded files, and its limits.
#[derive(Debug)]
pub(crate) struct Files {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    pub(super) bytes_max: u64,
    /// How long a device may take for one file.
    pub(super) time: Duration,
    transfers: Semaphore,
}

/// Why a file was not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the file is larger than {0} bytes, which is the limit of the hub")]
    TooLarge(u64),
    #[error("the client has not sent the file completely: {0}")]
    BrokenOff(String),
    #[error("there is no block {0}: send it first")]
    NoBlock(String),
    #[error("the store of the hub has failed")]
    Store(#[from] object_store::Error),
}

impl Files {
    /// `None`: no store is configured. Credentials come from the environment, under the names that the vendors' own tools use.
    pub(crate) fn open(config: &config::Uploads) -> Result<Option<Self>, String> {
        if config.url.is_empty() {
            return Ok(None);
        }
        let url = Url::parse(&config.url).map_err(|error| error.to_string())?;
        let (store, folder) = bucket::open(&url, bucket::environment())?;
        Ok(Some(Self {
            store: store.into(),
            folder,
            bytes_max: config.bytes.bytes(),
            time: config.time.as_duration(),
            transfers: Semaphore::new(TRANSFERS_MAX),
        }))
    }

    /// Deletes blocks that are left over, from time to time. Each node does so, because that is cheap and a node may be away.
    pub(crate) async fn sweep(self: Arc<Self>, now_ms: impl Fn() -> u64) {
        let mut due = interval(SWEEP_INTERVAL);
        loop {
            due.tick().await;
            let before_ms = now_ms().saturating_sub(BLOCKS_AGE_MAX.as_millis() as u64);
            if let Err(error) =
                self.delete_blocks(&self.folder.clone().join(BLOCKS), before_ms).await
            {
                warn!(%error, "blocks of unfinished uploads cannot be deleted");
            }
        }
    }

    /// The size of a file; `None` if it does not exist.
    pub(super) async fn size(&self, device: &DeviceId, name: &str) -> Result<Option<u64>, Error> {
        match self.store.head(&self.file(device, name)).await {
            Ok(found) => Ok(Some(found.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a whole file, and replaces a former one of the same name.
    pub(super) async fn put(&self, device: &DeviceId, name: &str, body: Body) -> Result<(), Error> {
        self.write(self.file(device, name), received(body)).await
    }

    /// Keeps a block until [`Files::join`].
    pub(super) async fn put_block(
        &self,
        upload: UploadId,
        block: &str,
        body: Body,
    ) -> Result<(), Error> {
        self.write(self.blocks(upload).join(block), received(body)).await
    }

    /// Writes a file from its blocks, in this order, and deletes the blocks.
    pub(super) async fn join(
        &self,
        device: &DeviceId,
        name: &str,
        upload: UploadId,
        blocks: &[String],
    ) -> Result<(), Error> {
        let folder = self.blocks(upload);
        let read = |block: &String| {
            let (path, block) = (folder.clone().join(block.as_str()), block.clone());
            async move {
                match self.store.get(&path).await {
                    Ok(found) => Ok(found.into_stream().map_err(Error::from)),
                    Err(object_store::Error::NotFound { .. }) => Err(Error::NoBlock(block)),
                    Err(error) => Err(error.into()),
                }
            }
        };
        let content = futures::stream::iter(blocks).then(read).try_flatten();
        self.write(self.file(device, name), content.boxed()).await?;
        self.forget(upload).await;
        Ok(())
    }

    /// Deletes the blocks of an upload that has ended. What is left is deleted later.
    pub(super) async fn forget(&self, upload: UploadId) {
        if let Err(error) = self.delete_blocks(&self.blocks(upload), u64::MAX).await {
            debug!(%error, "the blocks of an upload are deleted later");
        }
    }

    async fn delete_blocks(&self, folder: &Path, before_ms: u64) -> object_store::Result<()> {
        let mut found = self.store.list(Some(folder));
        while let Some(block) = found.try_next().await? {
            let written_ms = u64::try_from(block.last_modified.timestamp_millis()).unwrap_or(0);
            if written_ms < before_ms {
                self.store.delete(&block.location).await?;
            }
        }
        Ok(())
    }

    /// Reads no faster than the store writes.
    async fn write(
        &self,
        path: Path,
        mut content: impl Stream<Item = Result<Bytes, Error>> + Unpin,
    ) -> Result<(), Error> {
        let _place = self.transfers.acquire().await.expect("it is never closed");
        let store = Arc::clone(&self.store);
        let mut file = BufWriter::with_capacity(store, path, PART_BYTES).with_max_concurrency(1);
        let copied = async {
            let mut bytes = 0;
            while let Some(chunk) = content.try_next().await? {
                bytes += chunk.len() as u64;
                if bytes > self.bytes_max {
                    return Err(Error::TooLarge(self.bytes_max));
                }
                file.put(chunk).await?;
            }
            Ok(())
        };
        match copied.await {
            Ok(()) => file.shutdown().await.map_err(|error| {
                let source = Box::new(error);
                Error::Store(object_store::Error::Generic { store: "uploads", source })
            }),
            Err(problem) => {
                // Parts that cannot be deleted now are no file, and buckets have rules to delete them.
                file.abort().await.ok();
                Err(problem)
            }
        }
    }

    fn file(&self, device: &DeviceId, name: &str) -> Path {
        name.split('/').fold(self.folder.clone().join(device.as_str()), Path::join)
    }

    fn blocks(&self, upload: UploadId) -> Path {
        self.folder.clone().join(BLOCKS).join(format!("{:032x}", upload.get()))
    }
}

/// The body of a request. A client that stops sending has given up.
fn received(body: Body) -> impl Stream<Item = Result<Bytes, Error>> + Unpin {
    let chunks = futures::stream::unfold(body.into_data_stream(), |mut chunks| async move {
        let chunk = match timeout(PAUSE_MAX, chunks.next()).await {
            Ok(chunk) => chunk?.map_err(|error| Error::BrokenOff(error.to_string())),
            Err(_) => Err(Error::BrokenOff("it sends nothing more".to_owned())),
        };
        Some((chunk, chunks))
    });
    chunks.boxed()
}

#[cfg(test)]
mod tests {
    use std::path::Path as File;

    use tempfile::TempDir;

    use super::*;
    use crate::config::{ByteSize, Span};

    fn files(folder: &TempDir, kib: u64) -> Files {
        let url = Url::from_directory_path(folder.path()).expect("an absolute path").to_string();
        let config = config::Uploads { url, bytes: ByteSize::kib(kib), time: Span::seconds(3_600) };
        Files::open(&config).expect("a folder").expect("it is configured")
    }

    fn pump() -> DeviceId {
        "pump#1".parse().expect("a legal id")
    }

    fn names(folder: &File) -> Vec<String> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.path().is_dir() {
                names.extend(self::names(&entry.path()));
            } else {
                names.push(entry.path().display().to_string());
            }
        }
        names
    }

    #[tokio::test]
    async fn blocks_become_a_file_in_the_order_that_is_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let (files, upload) = (files(&folder, 1), UploadId::new(7));
        for (block, content) in [("Yg==", "two"), ("YQ==", "one "), ("Yw==", "three")] {
            files.put_block(upload, block, Body::from(content)).await.expect("stored");
        }
        let order = ["YQ==", "Yg=="].map(str::to_owned);
        files.join(&pump(), "logs/a b.txt", upload, &order).await.expect("joined");
        let size = files.size(&pump(), "logs/a b.txt").await.expect("readable");
        assert_eq!(size, Some(7));
        let found = names(folder.path());
        assert_eq!(found.len(), 1, "the blocks are gone: {found:?}");
        assert_eq!(std::fs::read_to_string(&found[0]).expect("a file"), "one two");
        let missing = files.join(&pump(), "x", upload, &order).await.expect_err("they are gone");
        assert!(matches!(missing, Error::NoBlock(block) if block == "YQ=="));
        assert_eq!(files.size(&pump(), "x").await.expect("readable"), None);
    }

    #[tokio::test]
    async fn of_a_file_that_is_too_large_or_breaks_off_nothing_is_left() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = files(&folder, 8 * 1024);
        let chunk = |_| Ok::<_, std::io::Error>(Bytes::from(vec![7; 1 << 20]));
        let endless = Body::from_stream(futures::stream::iter(0..).map(chunk));
        let refused = files.put(&pump(), "large", endless).await.expect_err("it never ends");
        assert!(matches!(refused, Error::TooLarge(_)), "{refused}");
        let lost = futures::stream::iter([Err(std::io::Error::other("gone"))]);
        let broken = Body::from_stream(futures::stream::iter(0..6).map(chunk).chain(lost));
        let refused = files.put(&pump(), "broken", broken).await.expect_err("it breaks off");
        assert!(matches!(refused, Error::BrokenOff(_)), "{refused}");
        assert_eq!(names(folder.path()), [""; 0]);
    }

    #[tokio::test]
    async fn a_device_cannot_leave_its_folder() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = files(&folder, 1);
        files.put(&pump(), "../../x", Body::from("mine")).await.expect("stored");
        let found = names(folder.path());
        assert!(found[0].contains("pump%231/%2E%2E/%2E%2E/x"), "{found:?}");
    }
}
