//! `drover cluster backup create`: copies each group of a running cluster and its firmware into objects, then writes the manifest.
//!
//! If a copy breaks off, because its leader was lost, it starts again and overwrites its objects. Groups may split meanwhile: each copy
//! says which shards it has, and the next group begins behind them.

use std::collections::BTreeMap;

use drover_base::clock::{self, timestamp};
use drover_base::encryption::Wrapped;
use drover_core::ids::LogTime;
use drover_core::level::FeatureLevel;
use drover_proto::admin::copy_group_response::Part;
use drover_proto::admin::{Artifact, ClusterStatus, CopyGroupRequest, GroupMoment};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use rand::RngCore as _;
use tonic::Code;

use super::artifacts;
use super::manifest::{self, ENCRYPTED, FORMAT, Group, Manifest};
use super::objects::Writer;
use super::progress::Progress;
use super::target::Target;
use crate::client::Client;
use crate::{Failure, groups, json};

/// Groups that are copied at the same time. Each keeps an object in memory here, and a snapshot at its leader.
const TOGETHER: usize = 4;
/// Attempts for each group.
const ATTEMPTS: usize = 5;
/// Length of the random id that tells this backup from others.
const ID_BYTES: usize = 8;

/// The artifacts that a group names, by SHA-256.
type Named = BTreeMap<String, Artifact>;

/// `encryption` is the key of `target`, as the manifest keeps it.
pub(super) async fn create(
    client: &Client,
    target: &Target,
    encryption: Option<Wrapped>,
    progress: &Progress,
) -> Result<Manifest, Failure> {
    if !target.is_empty().await? {
        let place = target.name();
        return Err(Failure::Failed(format!(
            "{place} is not empty: choose an empty place for each backup"
        )));
    }
    let began = now();
    let status = client.cluster_status().await?;
    // This program labels the backup with its own format, which is only right for records that it knows.
    if status.active_level > FeatureLevel::LATEST.get().into() {
        return Err(Failure::Failed(format!(
            "the cluster has feature level {}, which this program does not know: use the build that the cluster runs",
            status.active_level
        )));
    }
    let written = progress.show(write(client, target, encryption, status, began, progress)).await;
    written.map_err(|failure| unfinished(target, failure))
}

async fn write(
    client: &Client,
    target: &Target,
    encryption: Option<Wrapped>,
    status: ClusterStatus,
    began: String,
    progress: &Progress,
) -> Result<Manifest, Failure> {
    let shards = status.shards.iter().filter(|shard| shard.shard.is_some()).count() as u32;
    let firsts: Vec<Option<u32>> = groups::of(&status).map(|group| group.first.shard).collect();
    progress.expect(firsts.len());
    let ends = firsts.iter().flatten().copied().chain([shards]);
    let walks = firsts.iter().zip(ends).map(|(first, end)| {
        walk(*first, end, move |shard| copy_until_done(client, target, shard, progress))
    });
    let copies: Vec<_> = stream::iter(walks).buffered(TOGETHER).try_concat().await?;
    let (groups, named): (Vec<Group>, Vec<Named>) = copies.into_iter().unzip();
    // Firmware that was deleted since the meta group was copied stays readable for `firmware.grace`.
    let mut artifacts = Vec::new();
    for artifact in named.iter().flat_map(BTreeMap::values) {
        artifacts.push(artifacts::copy(client, target, artifact, progress).await?);
    }
    let mut id = [0; ID_BYTES];
    rand::rng().fill_bytes(&mut id);
    let manifest = Manifest {
        format: if encryption.is_some() { ENCRYPTED } else { FORMAT },
        backup: hex::encode(id),
        cluster: status.cluster_id,
        drover: env!("CARGO_PKG_VERSION").to_owned(),
        began,
        ended: now(),
        shards,
        groups,
        artifacts,
        encryption,
    };
    manifest.check().map_err(Failure::Failed)?;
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

async fn copy_until_done(
    client: &Client,
    target: &Target,
    shard: Option<u32>,
    progress: &Progress,
) -> Result<(Group, Named), Failure> {
    let mut attempt = 1;
    loop {
        match copy(client, target, shard, progress).await {
            Err(Failure::Call(status)) if attempt < ATTEMPTS && passes(status.code()) => {
                attempt += 1;
            }
            copied => {
                progress.group_done();
                return copied;
            }
        }
    }
}

/// Codes that the loss of a leader or a node can cause. Each call waits for a leader by itself.
fn passes(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::Aborted | Code::Unknown | Code::Cancelled)
}

async fn copy(
    client: &Client,
    target: &Target,
    shard: Option<u32>,
    progress: &Progress,
) -> Result<(Group, Named), Failure> {
    let mut parts = client.stream(CopyGroupRequest { shard }).await?;
    let mut writer = Writer::new(target, shard, progress);
    let (mut moment, mut named) = (GroupMoment::default(), Named::new());
    while let Some(response) = parts.message().await? {
        match response.part {
            Some(Part::Moment(sent)) => moment = sent,
            Some(Part::Records(records)) => writer.add(&records).await?,
            Some(Part::Artifact(artifact)) => drop(named.insert(artifact.sha256.clone(), artifact)),
            None => {}
        }
    }
    let GroupMoment { term, index, shard_count } = moment;
    let (further_shards, records) = (shard_count.saturating_sub(1), writer.records);
    let objects = writer.finish().await?;
    Ok((Group { shard, further_shards, term, index, records, objects }, named))
}

fn unfinished(target: &Target, failure: Failure) -> Failure {
    let place = target.name();
    Failure::Failed(format!(
        "{failure}; what was written to {place} has no manifest and is no backup: remove it"
    ))
}

fn now() -> String {
    json::time_text(&timestamp(LogTime::new(clock::unix_ms())))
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
