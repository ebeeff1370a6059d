//! Makes a backup: copies each group of a running cluster, then the files that the target does not have, then writes the manifest.
//!
//! If a copy breaks off, because its leader was lost, it starts again and overwrites its objects. Groups may split meanwhile: each copy
//! says which shards it has, and the next group begins behind them.

use std::collections::BTreeMap;

use drover_base::encryption::Key;
use drover_core::ids::LogTime;
use drover_core::level::FeatureLevel;
use drover_proto::admin::copy_group_response::Part;
use drover_proto::admin::{BackupFile, GroupMoment};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::lock::Lock;
use super::manifest::{self, FORMAT, Group, Manifest};
use super::objects::Writer;
use super::progress::Progress;
use super::source::{self, Source};
use super::target::Target;
use super::{files, prune};
use crate::{Failure, groups};

/// Groups that are copied at the same time. Each keeps an object in memory here, and a snapshot at its leader.
const TOGETHER: usize = 4;

/// The files that a group names.
type Named = BTreeMap<String, BackupFile>;

/// The caller holds the lock, and keeps the cluster from removing files. The backup may lack lost files.
pub async fn create(
    source: &dyn Source,
    lock: &Lock<'_>,
    now: LogTime,
    progress: &Progress,
) -> Result<Manifest, Failure> {
    let (target, status) = (lock.target, source.status().await?);
    // This program labels the backup with its own format, which is only right for records that it knows.
    if status.active_level > FeatureLevel::LATEST.get().into() {
        return Err(Failure::Failed(format!(
            "the cluster has feature level {}, which this program does not know: use the build that the cluster runs",
            status.active_level
        )));
    }
    prune::remove_unfinished(lock, progress).await?;
    let last = manifest::ids(target).await?.first().and_then(|id| manifest::number(id));
    let id = &format!("{}-{:08x}", last.unwrap_or(0).saturating_add(1), rand::random::<u32>());
    let shards = status.shards.iter().filter(|shard| shard.shard.is_some()).count() as u32;
    let firsts: Vec<Option<u32>> = groups::of(&status).map(|group| group.first.shard).collect();
    progress.expect(firsts.len(), "groups");
    let ends: Vec<_> = firsts.iter().flatten().copied().chain([shards]).collect();
    let walks = firsts.into_iter().zip(ends).map(|(first, end)| {
        walk(first, end, move |shard| {
            source::with_retries(move || copy(source, target, id, shard, progress))
        })
    });
    let copies: Vec<_> = stream::iter(walks).buffered(TOGETHER).try_concat().await?;
    let (groups, named): (Vec<Group>, Vec<Named>) = copies.into_iter().unzip();
    // Firmware comes first: an image that is deleted meanwhile stays readable only for `firmware.grace`.
    let named: Vec<_> = named.into_iter().flat_map(Named::into_values).collect();
    let mut files: BTreeMap<_, _> = named.iter().map(|it| (it.name.clone(), it.bytes)).collect();
    let mut lacking = files::copy_new(source, target, named.clone(), progress).await?;
    if !lacking.is_empty() {
        // A node with a copy may only have been busy or restarting.
        lacking = files::copy_new(source, target, named, progress).await?;
    }
    files.retain(|name, _| !lacking.contains_key(name));
    let manifest = Manifest {
        format: FORMAT,
        backup: id.clone(),
        cluster: status.cluster_id,
        drover: env!("CARGO_PKG_VERSION").to_owned(),
        began_ms: now.get(),
        added_bytes: progress.bytes(),
        shards,
        groups,
        key: target.key.as_ref().map(Key::id),
        lacking,
        files,
    };
    manifest.check().map_err(Failure::Failed)?;
    lock.renew().await?;
    manifest::write(target, &manifest).await?;
    Ok(manifest)
}

/// Copies a group, and the groups that have split from it, up to the shard `end`.
async fn walk<F: Future<Output = Result<(Group, Named), Failure>>>(
    mut first: Option<u32>,
    end: u32,
    copy: impl Fn(Option<u32>) -> F,
) -> Result<Vec<(Group, Named)>, Failure> {
    let mut copies = Vec::new();
    loop {
        let (group, named) = copy(first).await?;
        first = group.after().filter(|next| *next < end);
        copies.push((group, named));
        if first.is_none() {
            return Ok(copies);
        }
    }
}

async fn copy(
    source: &dyn Source,
    target: &Target,
    id: &str,
    shard: Option<u32>,
    progress: &Progress,
) -> Result<(Group, Named), Failure> {
    let mut parts = source.copy_group(shard).await?;
    let mut writer = Writer::new(target, id, shard, progress);
    let (mut moment, mut named) = (GroupMoment::default(), Named::new());
    while let Some(response) = source::next(&mut parts).await? {
        match response.part {
            Some(Part::Moment(sent)) => moment = sent,
            Some(Part::Records(records)) => writer.add(&records).await?,
            Some(Part::File(file)) => drop(named.insert(file.name.clone(), file)),
            None => {}
        }
    }
    let GroupMoment { term, index, shard_count } = moment;
    let (further_shards, records) = (shard_count.saturating_sub(1), writer.records);
    let objects = writer.finish().await?;
    progress.one_done();
    Ok((Group { shard, further_shards, term, index, records, objects }, named))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn groups_that_have_split_off_since_the_status_are_copied_too() {
        let copy = |shard: Option<u32>| {
            let objects = Vec::new();
            let group = Group { shard, further_shards: 3, term: 1, index: 1, records: 0, objects };
            std::future::ready(Ok((group, Named::new())))
        };
        for (first, end, expected) in
            [(None, 0, vec![None]), (Some(4), 16, vec![Some(4), Some(8), Some(12)])]
        {
            let copies = walk(first, end, copy).await.expect("copies");
            let firsts: Vec<_> = copies.iter().map(|(group, _)| group.shard).collect();
            assert_eq!(firsts, expected);
        }
    }
}
