//! The place of backups: a folder, or a bucket of S3, Azure Blob Storage or Google Cloud Storage.
//!
//! An object appears whole or not at all. In a folder it is fsynced before the write is reported as done. Credentials
//! and endpoints come from the environment, under the names that the vendors' own tools use.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use drover_base::bucket;
use drover_base::encryption::Key;
use futures::StreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use url::Url;

use crate::Failure;

/// Pruning deletes what no manifest names, so a place must be empty or have this object.
const MARKER: &str = "drover-backups";

/// An object in a list.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) bytes: u64,
    /// By the clock of the target.
    pub(super) written_ms: i64,
}

/// A place for objects.
#[derive(Debug)]
pub struct Target {
    store: Box<dyn ObjectStore>,
    /// `None` for a bucket.
    local: Option<PathBuf>,
    folder: Path,
    /// For messages: without the URL's query, which may contain secrets.
    name: String,
    /// Encrypts records and files. `None` if the backup is not encrypted.
    pub key: Option<Key>,
}

impl Target {
    /// `place` is a URL or a local path.
    pub fn open(place: &str) -> Result<Self, Failure> {
        Self::open_with(place, bucket::environment())
    }

    fn open_with(
        place: &str,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, Failure> {
        let unusable = |problem: &dyn std::fmt::Display| {
            Failure::Usage(format!(
                "{:?} is not a place for a backup: {problem}; use a folder, file:///folder, s3://bucket/folder, \
                 az://container/folder or gs://bucket/folder",
                place.split('?').next().unwrap_or_default()
            ))
        };
        let url = if place.contains(':') {
            Url::parse(place).map_err(|error| unusable(&error))?
        } else {
            let folder = std::path::absolute(place).map_err(|error| unusable(&error))?;
            Url::from_directory_path(folder).map_err(|()| unusable(&"it is not a path"))?
        };
        let (store, folder) = bucket::open(&url, environment).map_err(|error| unusable(&error))?;
        let name = place.split('?').next().unwrap_or_default().to_owned();
        let local = url.to_file_path().ok().filter(|_| url.scheme() == "file");
        Ok(Self { store, local, folder, name, key: None })
    }

    /// Fails if the target is a local folder that does not exist.
    pub async fn require_folder(&self) -> Result<(), Failure> {
        let Some(local) = &self.local else { return Ok(()) };
        bucket::require_folder(local).await.map_err(Failure::Failed)
    }

    /// Makes an empty place a target, and refuses one with other content. Creates a local folder, but not its parent.
    pub(super) async fn prepare(&self) -> Result<(), Failure> {
        if let Some(parent) = self.local.as_deref().and_then(std::path::Path::parent) {
            bucket::require_folder(parent).await.map_err(Failure::Failed)?;
        }
        if self.is_empty().await? {
            return self.put(MARKER, b"See `drover cluster backup --help`.\n".to_vec()).await;
        }
        self.get(MARKER, 1 << 10).await?.map(drop).ok_or_else(|| {
            let place = &self.name;
            Failure::Failed(format!(
                "{place} is not empty: choose an empty place, or one with earlier backups"
            ))
        })
    }

    /// All objects below a folder, by their full names.
    pub(super) async fn list(&self, folder: &str) -> Result<BTreeMap<String, Listed>, Failure> {
        let (mut objects, mut all) = (self.store.list(Some(&self.path(folder))), BTreeMap::new());
        while let Some(object) = objects.next().await {
            let object = object.map_err(|error| self.failed("list", &error))?;
            let (path, base): (&str, &str) = (object.location.as_ref(), self.folder.as_ref());
            let name = path.strip_prefix(base).unwrap_or(path).trim_start_matches('/');
            let written_ms = object.last_modified.timestamp_millis();
            all.insert(name.to_owned(), Listed { bytes: object.size, written_ms });
        }
        Ok(all)
    }

    pub(super) async fn delete(&self, name: String) -> Result<(), Failure> {
        match self.store.delete(&self.path(&name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed(&format!("delete {name} from"), &error)),
        }
    }

    /// Removes what no list shows from local folders: empty folders, and the files of interrupted writes.
    pub(super) async fn tidy(&self, folders: [&str; 2]) {
        let Some(local) = &self.local else { return };
        for folder in folders {
            let folder = local.join(folder);
            drop(tokio::task::spawn_blocking(move || tidy(&folder)).await);
        }
    }

    /// The name is the context of the encryption, so objects cannot be swapped.
    pub(super) fn encrypt(&self, name: &str, bytes: Vec<u8>) -> Vec<u8> {
        match &self.key {
            Some(key) => key.encrypt(name, bytes),
            None => bytes,
        }
    }

    pub(super) fn decrypt(&self, name: &str, bytes: Vec<u8>) -> Option<Vec<u8>> {
        match &self.key {
            Some(key) => key.decrypt(name, bytes),
            None => Some(bytes),
        }
    }

    /// The size of this many bytes after [`Self::encrypt`].
    pub(super) fn stored_bytes(&self, bytes: u64) -> u64 {
        bytes + self.key.as_ref().map_or(0, |_| Key::OVERHEAD_BYTES as u64)
    }

    /// Whether the place has no objects.
    async fn is_empty(&self) -> Result<bool, Failure> {
        let found = self.store.list(Some(&self.folder)).next().await.transpose();
        let found = found.map_err(|error| self.failed("list", &error))?;
        Ok(found.is_none())
    }

    pub(super) async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        let put = self.store.put(&self.path(name), bytes.into()).await;
        let what = format!("write {name} to");
        put.map(drop).map_err(|error| self.failed(&what, &error))
    }

    /// An object, or `None` if it does not exist. Fails if it is larger than `bytes_max`.
    pub(super) async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Failure> {
        let failed = |error| self.failed(&format!("read {name} from"), &error);
        let found = match self.store.get(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(failed)?,
        };
        if found.meta.size > bytes_max {
            return Err(self.broken(&format!(
                "{name} has {} bytes: at most {bytes_max} are allowed",
                found.meta.size
            )));
        }
        found.bytes().await.map(Some).map_err(failed)
    }

    /// The error for a backup that is damaged or incomplete.
    pub(super) fn broken(&self, problem: &str) -> Failure {
        Failure::Failed(format!("the backup at {} is damaged or incomplete: {problem}", self.name))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.folder.clone(), Path::join)
    }

    fn failed(&self, what: &str, error: &object_store::Error) -> Failure {
        Failure::Failed(format!("cannot {what} {}: {}", self.name, bucket::describe(error)))
    }
}

/// The next pruning tries again if this fails.
fn tidy(folder: &std::path::Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            tidy(&entry.path());
            fs::remove_dir(entry.path()).ok();
        } else if entry.file_name().to_string_lossy().contains('#') {
            fs::remove_file(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests;
