//! Removes backups, and then the objects that no remaining manifest names. It needs the lock of the target, but no key.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;

use super::files::{self, FILES};
use super::journal::{self, JOURNAL};
use super::lock::Lock;
use super::manifest::{self, BACKUPS};
use super::progress::Progress;
use super::target::Listed;
use crate::Failure;

/// Objects that are deleted at the same time, after one check of the lock.
const BATCH: usize = 64;

#[derive(Debug)]
pub struct Pruned {
    pub backups: Vec<String>,
    pub bytes: u64,
}

/// Keeps the newest `keep` backups of each cluster, and its newest one that lacks no file. So an empty hub with the settings of a
/// lost one removes none of that hub's backups.
pub async fn prune(lock: &Lock<'_>, keep: u32, progress: &Progress) -> Result<Pruned, Failure> {
    let target = lock.target;
    let mut clusters = BTreeMap::<String, (u32, bool)>::new();
    let (mut needed, mut backups) = (BTreeSet::new(), Vec::new());
    let mut kept_ms = Vec::new();
    for id in manifest::ids(target).await? {
        let manifest = manifest::read(target, &id).await.map_err(|failure| {
            Failure::Failed(format!(
                "nothing is pruned until backup {id} is readable or deleted: {failure}"
            ))
        })?;
        let (count, has_whole) = clusters.entry(manifest.cluster).or_default();
        let is_whole = manifest.lacking.is_empty();
        if *count < keep || is_whole && !*has_whole {
            (*count, *has_whole) = (*count + 1, *has_whole || is_whole);
            kept_ms.push(manifest.began_ms);
            let folder = files::folder(manifest.key.as_deref());
            needed.extend(manifest.files.keys().map(|name| format!("{folder}/{name}")));
        } else {
            backups.push(id);
        }
    }
    for id in &backups {
        manifest::delete(target, id).await?;
    }
    let mut unused = target.list(FILES).await?;
    unused.retain(|part, _| part.rsplit_once('.').is_some_and(|(file, _)| !needed.contains(file)));
    let oldest_ms = kept_ms.into_iter().min().unwrap_or(0);
    unused.extend(journal::outdated(target.list(JOURNAL).await?, oldest_ms));
    let bytes = remove_unfinished(lock, progress).await? + remove(lock, unused, progress).await?;
    target.tidy([BACKUPS, FILES]).await;
    Ok(Pruned { backups, bytes })
}

/// Removes the snapshots without a manifest, and returns their size.
pub(super) async fn remove_unfinished(
    lock: &Lock<'_>,
    progress: &Progress,
) -> Result<u64, Failure> {
    let mut objects = lock.target.list(BACKUPS).await?;
    let finished = manifest::ids_in(&objects);
    objects
        .retain(|name, _| !finished.iter().any(|id| name.split('/').nth(1) == Some(id.as_str())));
    remove(lock, objects, progress).await
}

async fn remove(
    lock: &Lock<'_>,
    objects: BTreeMap<String, Listed>,
    progress: &Progress,
) -> Result<u64, Failure> {
    let bytes = objects.values().map(|object| object.bytes).sum();
    let names: Vec<_> = objects.into_keys().collect();
    progress.expect(names.len().div_ceil(BATCH), "batches of deletions");
    for batch in names.chunks(BATCH) {
        lock.renew().await?;
        let deletions: Vec<_> = batch.iter().map(|name| lock.target.delete(name.clone())).collect();
        try_join_all(deletions).await?;
        progress.one_done();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::super::target::Target;
    use super::*;

    #[tokio::test]
    async fn pruning_spares_other_clusters_and_the_last_whole_backup() {
        let folder = tempfile::tempdir().unwrap();
        let target = Target::open(folder.path().to_str().unwrap()).unwrap();
        target.prepare().await.unwrap();
        for (id, cluster) in [("1", "lost"), ("2", "new"), ("3", "new"), ("4", "new"), ("5", "new")]
        {
            let mut manifest = manifest::tests::manifest(id, 1);
            cluster.clone_into(&mut manifest.cluster);
            manifest.files = [(id.to_owned(), 1)].into();
            manifest.lacking.extend((id > "3").then(|| (String::new(), String::new())));
            manifest::write(&target, &manifest).await.unwrap();
            target.put(&format!("files/plain/{id}.000000"), vec![0]).await.unwrap();
        }
        target.put("backups/6/meta/000000", vec![0]).await.unwrap();
        std::fs::write(folder.path().join("files/plain/6.000000#1"), "half").unwrap();
        let (lock, progress) = (Lock::new(&target, "test"), Progress::default());
        let pruned = async || lock.hold(&progress, prune(&lock, 1, &progress)).await;
        let count = |name| std::fs::read_dir(folder.path().join(name)).unwrap().count();
        assert_eq!(pruned().await.unwrap().backups, ["4", "2"]);
        target.put("backups/3/manifest.json", vec![0]).await.unwrap();
        pruned().await.expect_err("the files of that backup are unknown");
        let left: Vec<_> = target.list(FILES).await.unwrap().into_keys().collect();
        assert_eq!(left, [1, 3, 5].map(|id| format!("files/plain/{id}.000000")));
        assert_eq!((count("backups"), count("files/plain")), (3, 3));
    }
}
