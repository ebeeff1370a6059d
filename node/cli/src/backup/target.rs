//! The place of a backup: a folder, or a bucket of S3, Azure Blob Storage or Google Cloud Storage.
//!
//! An object appears whole or not at all. In a folder it is fsynced before the write is reported as done. Credentials
//! and endpoints come from the environment, under the names that the vendors' own tools use.

use bytes::Bytes;
use drover_base::bucket;
use drover_base::encryption::Key;
use futures::StreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use url::Url;

use crate::Failure;

/// A place for objects.
#[derive(Debug)]
pub(super) struct Target {
    store: Box<dyn ObjectStore>,
    folder: Path,
    /// For messages: without the URL's query, which may contain secrets.
    name: String,
    /// Encrypts the objects of groups. `None` if the backup is not encrypted.
    pub(super) key: Option<Key>,
}

impl Target {
    /// `place` is a URL or a local path.
    pub(super) fn open(place: &str) -> Result<Self, Failure> {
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
        Ok(Self { store, folder, name, key: None })
    }

    /// Whether the place has no objects.
    pub(super) async fn is_empty(&self) -> Result<bool, Failure> {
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

#[cfg(test)]
mod tests;
