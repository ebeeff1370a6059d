//! `drover cluster backup repair`: returns lost files of history to a running cluster, from any backup that has them.

use std::collections::BTreeSet;
use std::path::Path;

use super::files::{self, Lacking};
use super::progress::Progress;
use super::target::Target;
use super::{key, manifest};
use crate::Failure;
use crate::client::Client;

/// Returns the repaired files, and those that stay lost.
pub(super) async fn repair(
    client: &Client,
    target: &mut Target,
    key_file: &Path,
    progress: &Progress,
) -> Result<(Vec<String>, Lacking), Failure> {
    let (mut seen, mut lacking) = (BTreeSet::new(), Lacking::new());
    // A node lists only some of its lost files at a time.
    loop {
        let nodes = client.cluster_status().await?.nodes;
        let lost = nodes.into_iter().filter_map(|node| node.history).flat_map(|it| it.lost);
        let lost = lost.filter(|file| seen.insert(file.name.clone()));
        let mut lost: Lacking = lost
            .map(|it| (it.name, format!("no backup has this file, with {}", it.content)))
            .collect();
        if lost.is_empty() {
            seen.retain(|name| !lacking.contains_key(name));
            return Ok((Vec::from_iter(seen), lacking));
        }
        progress.expect(lost.len(), "files");
        for id in manifest::ids(target).await? {
            if !lost.is_empty()
                && let Err(failure) =
                    repair_from(client, target, &id, key_file, &mut lost, progress).await
            {
                eprintln!("drover: skipping backup {id}: {failure}");
            }
        }
        lacking.append(&mut lost);
    }
}

async fn repair_from(
    client: &Client,
    target: &mut Target,
    id: &str,
    key_file: &Path,
    lost: &mut Lacking,
    progress: &Progress,
) -> Result<(), Failure> {
    let manifest = manifest::read(target, id).await?;
    for (name, bytes) in &manifest.files {
        let Some(problem) = lost.get_mut(name) else { continue };
        let sent = async {
            target.key = key::open(target, &manifest, key_file)?;
            let call =
                move |parts: files::Parts| async move { client.backups().repair_file(parts).await };
            files::send(target, name, *bytes, call, progress).await
        };
        match sent.await {
            Ok(()) => drop(lost.remove(name)),
            Err(failure) => *problem = failure.to_string(),
        }
    }
    Ok(())
}
