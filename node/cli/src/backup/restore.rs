//! `drover cluster backup restore`: fills a new cluster from a backup.
//!
//! The whole backup is read and checked before anything is made, and each object is checked again when it is sent. If a
//! restore breaks off, the new cluster serves no clients until the same command is repeated and completes it.

use bytes::Bytes;
use drover_proto::admin::restore_shard_request::Part;
use drover_proto::admin::{
    BeginRestoreRequest, EndRestoreRequest, FileData, GroupRecords, Journal, Member,
    RestoreShardRequest,
};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

use super::files;
use super::journal::JOURNAL;
use super::manifest::{Group, Manifest};
use super::objects::Reader;
use super::progress::Progress;
use super::target::Target;
use crate::Failure;
use crate::client::Client;
use crate::firmware::transfer::PART_BYTES;
use crate::output::printable;

/// Groups that are restored at the same time. Each keeps an object in memory.
const TOGETHER: usize = 4;
/// Messages that may wait for the connection.
const AHEAD: usize = 4;

/// The cluster to be made.
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    /// 0: as in the backup.
    pub(super) replicas: u32,
    /// The parts of the journal of revocations, by name. `None`: the operator wants the backup as it is.
    pub(super) journal: Option<Vec<(String, Bytes)>>,
}

/// Returns the id of the new cluster.
pub(super) async fn restore(
    client: &Client,
    target: &Target,
    manifest: &Manifest,
    plan: Plan,
    progress: &Progress,
) -> Result<String, Failure> {
    progress.expect(manifest.groups.len(), "groups");
    let meta = manifest.groups.iter().find(|group| group.shard.is_none());
    let meta = meta.ok_or_else(|| target.broken("it has no meta group"))?;
    let request = BeginRestoreRequest {
        backup: manifest.backup.clone(),
        members: plan.members,
        without_revocations: plan.journal.is_none(),
        replication_factor: plan.replicas,
        groups: manifest.first_shards(),
        meta: read_all(target, meta, progress).await?,
    };
    send_journal(client, plan.journal.unwrap_or_default()).await?;
    let begun = client.call(request).await?;
    eprintln!("drover: cluster {} is being restored", begun.cluster_id);
    let filled = progress.show(fill(client, target, manifest, progress)).await;
    filled.map_err(|failure| unfinished(&begun.cluster_id, failure))?;
    Ok(begun.cluster_id)
}

/// It precedes the definitions, so that a revoked policy never works in the new cluster.
async fn send_journal(client: &Client, parts: Vec<(String, Bytes)>) -> Result<(), Failure> {
    if parts.is_empty() {
        return Ok(());
    }
    let (names, contents) = parts.into_iter().map(|(name, it)| (name, it.to_vec())).unzip();
    let whole = Journal { names, contents }.encode_to_vec();
    let part = |data: &[u8]| FileData { name: JOURNAL.to_owned(), data: data.to_vec() };
    let requests: Vec<_> = whole.chunks(PART_BYTES as usize).map(part).collect();
    client.backups().restore_file(stream::iter(requests)).await?.into_inner().message().await?;
    Ok(())
}

/// Restores all groups and files, then lets the cluster serve.
async fn fill(
    client: &Client,
    target: &Target,
    manifest: &Manifest,
    progress: &Progress,
) -> Result<(), Failure> {
    let shards = manifest.groups.iter().filter_map(|group| Some((group.shard?, group)));
    let restored = shards.map(|(shard, group)| async move {
        restore_shard(client, shard, Reader::new(target, group, progress)).await?;
        progress.one_done();
        Ok::<_, Failure>(())
    });
    stream::iter(restored).buffer_unordered(TOGETHER).try_collect::<()>().await?;
    progress.expect(manifest.files.len(), "files");
    let sent = stream::iter(&manifest.files).map(|(name, bytes)| {
        let call =
            move |parts: files::Parts| async move { client.backups().restore_file(parts).await };
        files::send(target, name, *bytes, call, progress)
    });
    sent.buffer_unordered(files::TOGETHER).try_collect::<()>().await?;
    // No deadline: this waits for every shard, and a large cluster has many.
    let problem = client.send(Request::new(EndRestoreRequest {})).await?.journal_problem;
    if !problem.is_empty() {
        eprintln!(
            "drover: the journal of revocations was not replayed in full: {}. Devices that were erased after the backup, and \
             credentials that were revoked, may be back",
            printable(&problem)
        );
    }
    Ok(())
}

fn unfinished(cluster: &str, failure: Failure) -> Failure {
    Failure::Failed(format!(
        "{failure}; cluster {cluster} serves no requests until the restore is complete: run the same command again to \
         continue it, or start over with empty data folders on all nodes"
    ))
}

async fn read_all(
    target: &Target,
    group: &Group,
    progress: &Progress,
) -> Result<Vec<GroupRecords>, Failure> {
    let mut reader = Reader::new(target, group, progress);
    let mut all = Vec::new();
    while let Some(messages) = reader.next().await? {
        all.extend(messages);
    }
    progress.one_done();
    Ok(all)
}

/// The answer comes when the records are durable. If the backup cannot be read to its end, the call is cancelled before
/// the end marker is sent, and the group takes over none of the records.
async fn restore_shard(client: &Client, shard: u32, reader: Reader<'_>) -> Result<(), Failure> {
    let (sender, requests) = mpsc::channel(AHEAD);
    let mut backups = client.backups();
    let answered = async {
        let requests = Request::new(ReceiverStream::new(requests));
        let mut answers = backups.restore_shard(requests).await?.into_inner();
        answers.message().await?;
        Ok::<_, Failure>(())
    };
    let answered = std::pin::pin!(answered);
    let sent = std::pin::pin!(send(shard, reader, sender));
    match futures::future::select(answered, sent).await {
        // The group may answer before all was sent: it is restored already, or it refuses.
        futures::future::Either::Left((answer, _)) => answer,
        futures::future::Either::Right((sent, answered)) => {
            sent?;
            answered.await
        }
    }
}

async fn send(
    shard: u32,
    mut reader: Reader<'_>,
    requests: mpsc::Sender<RestoreShardRequest>,
) -> Result<(), Failure> {
    let request = |part| RestoreShardRequest { part: Some(part) };
    let mut parts = vec![request(Part::Shard(shard))];
    let mut count = 0;
    loop {
        for part in parts {
            if requests.send(part).await.is_err() {
                // The call has ended; its answer says why.
                return std::future::pending().await;
            }
        }
        let Some(messages) = reader.next().await? else { break };
        count += messages.iter().map(|message| message.keys.len() as u64).sum::<u64>();
        parts = messages.into_iter().map(|records| request(Part::Records(records))).collect();
    }
    requests.send(request(Part::End(count))).await.ok();
    Ok(())
}
