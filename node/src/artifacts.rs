//! Opens the places where a node keeps artifacts: a folder inside its store, and the bucket in `firmware.url`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_base::bucket::{self, Parent, describe};
use drover_base::config::Config;
use drover_cluster::artifacts::Settings;
use drover_cluster::artifacts::objects::{OBJECT_BYTES_MAX, Objects};
use futures::stream::{self, StreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Handle;
use url::Url;

use crate::error::Error;

/// Creates nothing and contacts no bucket, so a node starts while its bucket is gone.
pub(crate) fn open(config: &Config, threads: Handle) -> Result<Settings, Error> {
    let folder = std::fs::canonicalize(config.node.data.join("store"))
        .map_err(|error| error.to_string())
        .and_then(|data| Path::from_absolute_path(data).map_err(|error| error.to_string()))
        .map_err(|problem| Error::Failed(format!("node.data cannot hold artifacts: {problem}")))?;
    let store = Box::new(LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true));
    let url = Some(config.firmware.url.as_str()).filter(|url| !url.is_empty());
    Ok(Settings {
        folder: Arc::new(Folder {
            store,
            root: folder.join("artifacts"),
            parent: Parent::default(),
        }),
        bucket: url.map(open_bucket).transpose()?,
        grace: config.firmware.grace.as_duration(),
        threads: Some(threads),
    })
}

fn open_bucket(url: &str) -> Result<Arc<dyn Objects>, Error> {
    let url = Url::parse(url).map_err(|error| error.to_string());
    let parent = url.as_ref().map(Parent::of).unwrap_or_default();
    let (store, root) =
        url.and_then(|url| bucket::open(&url, bucket::environment())).map_err(|problem| {
            Error::Failed(format!(
                "firmware.url is not a place for files: {problem}; use file:///folder, s3://bucket/folder, \
                 az://container/folder or gs://bucket/folder"
            ))
        })?;
    Ok(Arc::new(Folder { store, root, parent }))
}

/// A folder on a disk or in a bucket.
#[derive(Debug)]
struct Folder {
    store: Box<dyn ObjectStore>,
    root: Path,
    parent: Parent,
}

impl Folder {
    fn path(&self, path: &str) -> Path {
        path.split_terminator('/').fold(self.root.clone(), Path::join)
    }
}

#[tonic::async_trait]
impl Objects for Folder {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, String> {
        match self.store.get(&self.path(path)).await {
            Ok(found) if found.meta.size > OBJECT_BYTES_MAX => Ok(Some(Bytes::new())),
            Ok(found) => found.bytes().await.map(Some).map_err(|error| describe(&error)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(describe(&error)),
        }
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, String> {
        // This opens and reads a file in one blocking task. `get_range` needs two.
        let found = self.store.get_ranges(&self.path(path), &[range]).await;
        Ok(found.map_err(|error| describe(&error))?.pop().unwrap_or_default())
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), String> {
        self.parent.require().await?;
        let put = self.store.put(&self.path(path), bytes.into()).await;
        put.map(drop).map_err(|error| describe(&error))
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, String> {
        let found = self.store.list_with_delimiter(Some(&self.path(folder))).await;
        let found = found.map_err(|error| describe(&error))?;
        let paths = found.objects.iter().map(|file| &file.location).chain(&found.common_prefixes);
        Ok(paths.filter_map(Path::filename).map(str::to_owned).collect())
    }

    async fn remove(&self, paths: &[String]) -> Result<(), String> {
        let paths: Vec<_> = paths.iter().map(|path| Ok(self.path(path))).collect();
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(describe(&error)),
            }
        }
        Ok(())
    }
}
