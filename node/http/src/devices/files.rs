//! Where uploaded files are kept: in a folder, or in a bucket of S3, Azure Blob Storage or Google Cloud Storage.
//!
//! A file appears whole or not at all, as `DEVICE/NAME`. Clients may send it in blocks, in any order and to several nodes. So
//! blocks lie in the same store until the client names their order, and are then put together. Blocks of uploads that were never
//! finished are deleted after a day.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use drover_base::{bucket, config};
use drover_cluster::admission::{Holder, Pool};
use drover_core::ids::DeviceId;
use drover_core::upload::UploadId;
use drover_edge::service::uploads::Uploads;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::{Path, PathPart};
use object_store::{Attribute, Attributes, ObjectStore, ObjectStoreExt as _};
use parking_lot::Mutex;
use rustix::fs::{XattrFlags, setxattr};
use tokio::time::interval;
use tracing::{debug, warn};
use url::Url;

use super::quota::{OBJECT_BYTES, Quota, Usage};
use super::transfer::{Transfer, prefetched, slots};
use crate::azure::request::paced;

/// The first part of a file's address, as Azure's storage clients build it.
pub(crate) const CONTAINER: &str = "uploads";
/// The folder of blocks. No device has this name, because ids have no spaces.
const BLOCKS: &str = "open uploads";
/// Blocks of one upload, as in Azure Storage.
const BLOCKS_MAX: u64 = 50_000;
/// Each block costs a request to the store. More blocks than this are joined like a slow upload, which gives its slot to others.
const BLOCKS_AT_ONCE: usize = 256;
/// File systems allow 255 bytes in a name, and the store appends a suffix while it writes.
const LOCAL_NAME_BYTES_MAX: usize = 250;
/// Blocks are kept longer than any upload may take.
const BLOCKS_AGE_MAX: Duration = Duration::from_hours(25);
const SWEEP_INTERVAL: Duration = Duration::from_hours(1);

/// The store of uploaded files, and its limits.
#[derive(Debug)]
pub struct Files {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    parent: bucket::Parent,
    is_local: bool,
    bytes_max: u64,
    /// Zero: no quota.
    device_bytes_max: u64,
    /// How long a device may take for one file.
    pub(super) time: Duration,
    slots: Pool,
    quotas: Mutex<BTreeMap<DeviceId, Arc<Quota>>>,
}

/// The file that a request is about.
pub(super) struct Blob {
    pub(super) device: DeviceId,
    pub(super) name: String,
    pub(super) upload: UploadId,
    /// Its content type and metadata.
    pub(super) attributes: Attributes,
}

#[derive(Clone, Copy)]
enum Part<'a> {
    Whole,
    Block(&'a str),
    /// The whole file, from this many blocks, which it replaces.
    Joined(usize),
}

pub(super) type Content<'a> = BoxStream<'a, Result<Bytes, Error>>;

/// Why a file was not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the file is larger than {0} bytes, which is the limit of the hub")]
    TooLarge(u64),
    #[error("the upload has {BLOCKS_MAX} blocks: use larger ones")]
    TooManyBlocks,
    #[error(
        "the device has used up its quota of {0} bytes: delete some of its files, or raise uploads.device_bytes"
    )]
    OverQuota(u64),
    #[error("the address is not valid, or the upload has ended: ask the hub for a new one")]
    Ended,
    #[error(transparent)]
    Cluster(#[from] drover_cluster::Error),
    #[error("the client has not sent the file completely: {0}")]
    BrokenOff(String),
    #[error("there is no block {0}: send it first")]
    NoBlock(String),
    #[error("the list names the block {0} twice: send its content under another id")]
    RepeatedBlock(String),
    #[error("the store of the hub has failed")]
    Store(#[from] object_store::Error),
}

impl Files {
    /// `None`: no store is configured. Credentials come from the environment, under the names that the vendors' own tools use.
    pub fn open(config: &config::Uploads) -> Result<Option<Self>, String> {
        if config.url.is_empty() {
            return Ok(None);
        }
        let url = Url::parse(&config.url).map_err(|error| error.to_string())?;
        let (store, folder) = bucket::open(&url, bucket::environment())?;
        Ok(Some(Self {
            store: store.into(),
            folder,
            parent: bucket::Parent::of(&url),
            is_local: url.scheme() == "file",
            bytes_max: config.bytes.bytes(),
            device_bytes_max: config.device_bytes.bytes(),
            time: config.time.as_duration(),
            slots: slots(),
            quotas: Mutex::default(),
        }))
    }

    /// Deletes blocks that are left over, from time to time. Each node does so, because that is cheap and a node may be away.
    pub async fn sweep(self: Arc<Self>, now_ms: impl Fn() -> u64) {
        let mut due = interval(SWEEP_INTERVAL);
        loop {
            due.tick().await;
            self.quotas.lock().retain(|_, quota| Arc::strong_count(quota) > 1);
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
        self.size_at(&self.file(device, name)).await
    }

    /// Whether the store can keep a file under this name. A local folder reserves names such as `a#1` for files being written.
    pub(super) fn accepts(&self, name: &str) -> bool {
        let is_legal = |path| LocalFileSystem::new().path_to_filesystem(&path).is_ok();
        let is_short = name.split('/').all(|part| part.len() <= LOCAL_NAME_BYTES_MAX);
        !self.is_local || (is_short && Path::parse(name).is_ok_and(is_legal))
    }

    async fn size_at(&self, path: &Path) -> Result<Option<u64>, Error> {
        match self.store.head(path).await {
            Ok(found) => Ok(Some(found.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a whole file, and replaces a former one of the same name.
    pub(super) async fn put(&self, blob: &Blob, content: Content<'_>) -> Result<(), Error> {
        self.put_within_limits(blob, Part::Whole, content).await
    }

    /// Keeps a block until [`Files::join`].
    pub(super) async fn put_block(
        &self,
        blob: &Blob,
        block: &str,
        content: Content<'_>,
    ) -> Result<(), Error> {
        self.put_within_limits(blob, Part::Block(block), content).await
    }

    /// Writes a file from its blocks, in this order, and deletes the blocks.
    pub(super) async fn join(&self, blob: &Blob, blocks: &[String]) -> Result<(), Error> {
        if blocks.len() as u64 > BLOCKS_MAX {
            return Err(Error::TooManyBlocks);
        }
        // Otherwise a short list could make the store write a large file.
        let mut seen = HashSet::new();
        if let Some(block) = blocks.iter().find(|block| !seen.insert(*block)) {
            return Err(Error::RepeatedBlock(block.clone()));
        }
        let folder = self.blocks(&blob.device, blob.upload);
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
        let content = stream::iter(blocks).then(read).try_flatten();
        self.put_within_limits(blob, Part::Joined(blocks.len()), content.boxed()).await?;
        self.forget(&blob.device, blob.upload).await;
        Ok(())
    }

    /// Deletes the blocks of an upload that has ended. What is left is deleted later.
    pub(super) async fn forget(&self, device: &DeviceId, upload: UploadId) {
        let folder = self.blocks(device, upload);
        if let Err(error) = self.delete_blocks(&folder, u64::MAX).await {
            debug!(%error, "the blocks of an upload are deleted later");
        }
        if self.is_local
            && let Ok(empty) = LocalFileSystem::new().path_to_filesystem(&folder)
        {
            tokio::task::spawn_blocking(|| std::fs::remove_dir(empty)).await.ok();
        }
        self.quota(device).invalidate(&folder);
    }

    /// Deletes a folder, and returns the number of its objects.
    async fn delete_all(&self, folder: &Path) -> object_store::Result<u64> {
        let found = self.store.list(Some(folder)).map_ok(|object| object.location).boxed();
        let deleted = self.store.delete_stream(found);
        let count = deleted.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await?;
        // The names of empty folders are the device's data, too.
        if self.is_local
            && let Ok(empty) = LocalFileSystem::new().path_to_filesystem(folder)
        {
            let removed = tokio::task::spawn_blocking(move || remove_durably(&empty)).await;
            removed.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
                object_store::Error::Generic { store: "folder", source: Box::new(error) }
            })?;
        }
        Ok(count)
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

    async fn put_within_limits(
        &self,
        blob: &Blob,
        part: Part<'_>,
        content: Content<'_>,
    ) -> Result<(), Error> {
        let Blob { device, name, upload, attributes } = blob;
        let failed =
            |it: String| object_store::Error::Generic { store: "folder", source: it.into() };
        self.parent.require().await.map_err(failed)?;
        let content = prefetched(content).await?;
        let (quota, store) = (self.quota(device), &*self.store);
        let _transfer = quota.transfer_lock.lock().await;
        let (blocks, none) = (self.blocks(device, *upload), Usage::default());
        let (path, attributes) = match part {
            Part::Block(block) => (blocks.clone().join(block), Attributes::new()),
            Part::Whole | Part::Joined(_) => (self.file(device, name), attributes.clone()),
        };
        let replaced = self.size_at(&path).await?;
        let (earlier, freed) = match part {
            Part::Whole => (none, none),
            Part::Block(_) => (quota.usage(store, &blocks).await?.without(1, replaced), none),
            Part::Joined(_) => {
                // Other nodes may have received some of the blocks.
                quota.invalidate(&blocks);
                (none, quota.usage(store, &blocks).await?)
            }
        };
        if earlier.objects >= BLOCKS_MAX {
            return Err(Error::TooManyBlocks);
        }
        let parts = if let Part::Block(_) = part { 1 } else { name.split('/').count() as u64 };
        let overhead = parts * OBJECT_BYTES;
        let freed = freed.charge() + replaced.map_or(0, |size| size + overhead);
        let room = self.room(device, &quota, freed).await?;
        let check = |bytes| match bytes {
            _ if earlier.bytes + bytes > self.bytes_max => Err(Error::TooLarge(self.bytes_max)),
            _ if bytes + overhead > room => Err(Error::OverQuota(self.device_bytes_max)),
            _ => Ok(()),
        };
        check(0)?;
        let mut bytes = 0;
        let content = content.map(|chunk| {
            let chunk = chunk?;
            bytes += chunk.len() as u64;
            check(bytes).map(|()| chunk)
        });
        let kept = if self.is_local { Attributes::new() } else { attributes.clone() };
        let transfer = Transfer {
            store: &self.store,
            slots: &self.slots,
            holder: Holder::device(device),
            path: &path,
            attributes: kept,
        };
        match part {
            Part::Joined(..=BLOCKS_AT_ONCE) => transfer.copy(content.boxed()).await?,
            Part::Whole | Part::Block(_) | Part::Joined(_) => {
                let pieces = below(self.folder.clone().join(BLOCKS), device.as_str());
                transfer.receive(content.boxed(), &pieces).await?;
            }
        }
        quota.record(&path, replaced, bytes);
        if self.is_local && !attributes.is_empty() {
            tokio::task::spawn_blocking(move || set_attributes(&path, &attributes)).await.ok();
        }
        Ok(())
    }

    /// The rest of a device's quota, once `freed` bytes are gone.
    async fn room(&self, device: &DeviceId, quota: &Quota, freed: u64) -> Result<u64, Error> {
        if self.device_bytes_max == 0 {
            return Ok(u64::MAX);
        }
        let mut used = 0;
        for folder in [self.folder.clone(), self.folder.clone().join(BLOCKS)] {
            used += quota.usage(&*self.store, &below(folder, device.as_str())).await?.charge();
        }
        Ok(self.device_bytes_max.saturating_add(freed).saturating_sub(used))
    }

    pub(super) fn quota(&self, device: &DeviceId) -> Arc<Quota> {
        let mut quotas = self.quotas.lock();
        Arc::clone(quotas.entry(device.clone()).or_default())
    }

    fn file(&self, device: &DeviceId, name: &str) -> Path {
        name.split('/').fold(below(self.folder.clone(), device.as_str()), below)
    }

    fn blocks(&self, device: &DeviceId, upload: UploadId) -> Path {
        below(self.folder.clone().join(BLOCKS), device.as_str())
            .join(format!("{:032x}", upload.get()))
    }
}

impl Uploads for Files {
    fn erase<'a>(&'a self, device: &'a DeviceId) -> BoxFuture<'a, Result<u64, String>> {
        Box::pin(async move {
            let [files, blocks] = [self.folder.clone(), self.folder.clone().join(BLOCKS)]
                .map(|folder| below(folder, device.as_str()));
            let erased = async {
                self.delete_all(&blocks).await?;
                self.delete_all(&files).await
            };
            let erased = erased.await;
            self.quota(device).invalidate(&files);
            self.quota(device).invalidate(&blocks);
            // The store's error may contain its address.
            erased.map_err(|error| {
                warn!(%device, %error, "uploaded files cannot be erased");
                "the store has failed, and the node's log has the reason".to_owned()
            })
        })
    }
}

/// The store does not sync deletions, so a power loss could bring erased files back.
fn remove_durably(folder: &std::path::Path) -> std::io::Result<()> {
    // The folder may be missing, or have a new upload.
    std::fs::remove_dir_all(folder).ok();
    let parent = folder.parent().filter(|parent| parent.exists());
    parent.map_or(Ok(()), |parent| std::fs::File::open(parent)?.sync_all())
}

/// Appends a name without escaping it. `.` and `..` are legal device ids: they get a name with a space, which no id has.
fn below(folder: Path, name: &str) -> Path {
    folder.join(PathPart::parse(name).unwrap_or_else(|_| format!("({name} )").into()))
}

/// In a local folder, type and metadata become extended attributes, if the file system has them.
fn set_attributes(path: &Path, attributes: &Attributes) {
    let Ok(file) = LocalFileSystem::new().path_to_filesystem(path) else { return };
    for (attribute, value) in attributes {
        let name = if let Attribute::Metadata(key) = attribute {
            format!("user.metadata.{key}")
        } else if *attribute == Attribute::ContentType {
            "user.mime_type".to_owned()
        } else {
            format!("user.{attribute:?}")
        };
        if let Err(error) = setxattr(&file, name, value.as_bytes(), XattrFlags::empty()) {
            debug!(%error, "the file system does not keep the metadata of an upload");
        }
    }
}

/// The body of a request.
pub(super) fn received(body: Body) -> Content<'static> {
    paced(body).map_err(|problem| Error::BrokenOff(problem.text().to_owned())).boxed()
}

#[cfg(test)]
mod tests;
