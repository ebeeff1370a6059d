//! The gRPC service `drover.admin.v1.Backups`: copies the groups and files of a cluster, and restores them.
//!
//! A node's own scheduled backups call the public functions.

use bytes::Bytes;
use drover_cluster::features::artifacts::{ARTIFACT_BYTES_MAX, Digest, PART_BYTES};
use drover_cluster::features::backups::api::{Chunk, Records, artifacts_in};
use drover_cluster::features::backups::files::{FileName, HistoryFile, files_in};
use drover_cluster::{Cluster, Error};
use drover_core::audit::Category;
use drover_core::document::Object;
use drover_core::ids::{GroupId, ShardId};
use drover_edge::service::stream_guard::Guard;
use drover_proto::admin::backups_server::Backups;
use drover_proto::admin::copy_group_response::Part as Copied;
use drover_proto::admin::restore_shard_request::Part as Restored;
use drover_proto::admin::{
    BackupFile, BeginRestoreRequest, BeginRestoreResponse, ClusterStatus, CopyFileRequest,
    CopyGroupRequest, CopyGroupResponse, EndRestoreRequest, EndRestoreResponse, FileData,
    GroupMoment, HoldFilesRequest, HoldFilesResponse, Journal, RestoreFileResponse,
    RestoreShardRequest, RestoreShardResponse,
};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::auth::caller;
use super::convert::{self, backups};
use super::service::{Reply, Responses, Service, shard_count};
use super::status::{self, Invalid};

/// Begins the name of an artifact, before its SHA-256.
const FIRMWARE: &str = "firmware/";
/// The name under which the journal of revocations arrives.
const JOURNAL: &str = "revocations";
/// A file of history is gathered in memory. Sealing makes far smaller ones.
const HISTORY_FILE_BYTES_MAX: usize = 1 << 30;

#[tonic::async_trait]
impl Backups for Service {
    type CopyGroupStream = Responses<CopyGroupResponse>;
    type CopyFileStream = Responses<FileData>;
    type HoldFilesStream = Responses<HoldFilesResponse>;
    type RepairFileStream = Responses<RestoreFileResponse>;
    type RestoreFileStream = Responses<RestoreFileResponse>;
    type RestoreShardStream = Responses<RestoreShardResponse>;

    async fn copy_group(&self, request: Request<CopyGroupRequest>) -> Reply<Self::CopyGroupStream> {
        let guard = self.readers.guard(caller(&request))?;
        Ok(guarded(copy_group(&self.cluster, request.into_inner().shard).await?, guard))
    }

    async fn copy_file(&self, request: Request<CopyFileRequest>) -> Reply<Self::CopyFileStream> {
        let guard = self.readers.guard(caller(&request))?;
        let CopyFileRequest { name, bytes } = request.into_inner();
        Ok(guarded(copy_file(&self.cluster, name, bytes).await?, guard))
    }

    async fn hold_files(&self, request: Request<HoldFilesRequest>) -> Reply<Self::HoldFilesStream> {
        let (guard, hold) = (self.readers.guard(caller(&request))?, self.cluster.hold_history());
        let holding = async move {
            let _hold = hold;
            guard.unless_stopped(guard.wait(std::future::pending())).await.map_err(status::of)
        };
        Ok(Response::new(
            stream::iter([Ok(HoldFilesResponse {})]).chain(stream::once(holding)).boxed(),
        ))
    }

    async fn begin_restore(
        &self,
        request: Request<BeginRestoreRequest>,
    ) -> Reply<BeginRestoreResponse> {
        let restoration = backups::restoration(request.into_inner()).map_err(status::of)?;
        let meta = self.cluster.begin_restore(restoration).await.map_err(status::of)?;
        Ok(Response::new(BeginRestoreResponse { cluster_id: meta.cluster_id.clone() }))
    }

    /// The single answer is sent as a stream, because a unary call must answer within the request timeout.
    async fn restore_shard(
        &self,
        request: Request<Streaming<RestoreShardRequest>>,
    ) -> Reply<Self::RestoreShardStream> {
        let mut parts = request.into_inner();
        let Some(Restored::Shard(number)) = parts.message().await?.and_then(|first| first.part)
        else {
            return Err(status::of(Invalid::new("shard", "send it first")));
        };
        let (cluster, shard) = (self.cluster.clone(), self.shard_id(number)?);
        let restored = async move {
            let restored = cluster.restore_shard(shard, received(parts)).await;
            restored.map(|()| RestoreShardResponse {}).map_err(status::of)
        };
        Ok(Response::new(stream::once(restored).boxed()))
    }

    /// A stream for the same reason.
    async fn restore_file(
        &self,
        request: Request<Streaming<FileData>>,
    ) -> Reply<Self::RestoreFileStream> {
        let (cluster, mut requests) = (self.cluster.clone(), request.into_inner());
        let stored = async move {
            let first = requests.message().await?;
            if let Some(first) = first.as_ref().filter(|first| first.name == JOURNAL) {
                return receive_journal(&cluster, first.data.clone(), requests).await;
            }
            cluster.restoring().map_err(status::of)?;
            store(cluster, first, requests).await.map(drop)
        };
        Ok(Response::new(stream::once(stored).map_ok(|()| RestoreFileResponse {}).boxed()))
    }

    async fn repair_file(
        &self,
        request: Request<Streaming<FileData>>,
    ) -> Reply<Self::RepairFileStream> {
        let (cluster, mut requests) = (self.cluster.clone(), request.into_inner());
        let storing = self.cluster.clone();
        let storing = async move {
            let first = requests.message().await?;
            store(storing, first, requests).await
        };
        let stored = stream::once(storing).map_ok(move |name| {
            cluster.record_event(Category::Administration, "backup.repair", &name, &Object::new());
            RestoreFileResponse {}
        });
        Ok(Response::new(stored.boxed()))
    }

    async fn end_restore(&self, _: Request<EndRestoreRequest>) -> Reply<EndRestoreResponse> {
        self.cluster.end_restore().await.map_err(status::of)?;
        let replayed = self.replay(self.cluster.take_received_journal()).await;
        Ok(Response::new(EndRestoreResponse {
            journal_problem: replayed.err().unwrap_or_default(),
        }))
    }
}

impl Service {
    pub(super) fn shard_id(&self, number: u32) -> Result<ShardId, Status> {
        shard_id(&self.cluster, number)
    }
}

fn shard_id(cluster: &Cluster, number: u32) -> Result<ShardId, Status> {
    let count = shard_count(cluster)?;
    ShardId::new(number, count).ok_or_else(|| {
        let problem = format!("there is no such shard: use 0 to {}", count.get() - 1);
        status::of(Invalid::new("shard", problem))
    })
}

pub async fn cluster_status(cluster: &Cluster) -> Result<ClusterStatus, Status> {
    Ok(convert::cluster::status(&cluster.status().await.map_err(status::of)?))
}

pub async fn copy_group(
    cluster: &Cluster,
    shard: Option<u32>,
) -> Result<Responses<CopyGroupResponse>, Status> {
    let group = match shard {
        Some(number) => GroupId::Shard(shard_id(cluster, number)?),
        None => GroupId::Meta,
    };
    let copy = cluster.copy_group(group).await.map_err(status::of)?;
    let (term, index, shard_count) = (copy.term, copy.index, copy.span.width());
    let moment = Copied::Moment(GroupMoment { term, index, shard_count });
    let records = copy.chunks.flat_map(move |chunk| {
        stream::iter(match chunk.map_err(|it| it.to_string()).and_then(|it| copied(group, it)) {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(problem) => vec![Err(Status::aborted(problem))],
        })
    });
    let parts = stream::iter([Ok(moment)]).chain(records);
    Ok(parts.map_ok(|part| CopyGroupResponse { part: Some(part) }).boxed())
}

/// The records of a chunk, then the files that they name.
fn copied(group: GroupId, chunk: Chunk) -> Result<Vec<Copied>, String> {
    let artifacts = if group == GroupId::Meta { artifacts_in(&chunk) } else { Vec::new() };
    let artifacts = artifacts.into_iter().map(|it| BackupFile {
        name: format!("{FIRMWARE}{}", it.sha256),
        bytes: it.size,
        content: "an image or delta of firmware".to_owned(),
    });
    let history = files_in(&chunk).map_err(|error| error.to_string())?.into_iter();
    let history = history.map(|it| BackupFile {
        name: it.name.to_string(),
        bytes: it.bytes,
        content: it.to_string(),
    });
    let files = artifacts.chain(history).map(Copied::File);
    Ok(std::iter::once(Copied::Records(backups::records(chunk))).chain(files).collect())
}

pub async fn copy_file(
    cluster: &Cluster,
    name: String,
    bytes: u64,
) -> Result<Responses<FileData>, Status> {
    let response = |data: Bytes| FileData { name: String::new(), data: data.into() };
    let lost = |error: Error| {
        if matches!(error, Error::FileUnavailable { .. }) {
            return Status::data_loss("no reachable node has an intact copy of the file");
        }
        status::of(error)
    };
    if let Some(artifact) = artifact(&name)? {
        let reader = cluster.open_artifact(artifact).await.map_err(lost)?;
        return Ok(reader.read(0..bytes).map_ok(response).map_err(lost).boxed());
    }
    let file =
        HistoryFile { name: history_file(cluster, &name)?, bytes, times: Default::default() };
    let whole = cluster.read_history_file(&file).await.map_err(lost)?;
    let parts: Vec<_> = whole.chunks(PART_BYTES).map(|part| whole.slice_ref(part)).collect();
    Ok(stream::iter(parts).map(response).map(Ok).boxed())
}

/// Stores a file of a backup, and returns its name. One that ends early does not have its hash, and is refused.
async fn store(
    cluster: Cluster,
    mut next: Option<FileData>,
    mut requests: Streaming<FileData>,
) -> Result<String, Status> {
    let name = next.as_ref().map(|first| first.name.clone()).unwrap_or_default();
    let (artifact, mut parts, mut whole) = (artifact(&name)?, Vec::new(), Vec::new());
    while let Some(FileData { mut data, .. }) = next {
        if whole.len() > HISTORY_FILE_BYTES_MAX
            || (parts.len() * PART_BYTES) as u64 > ARTIFACT_BYTES_MAX
        {
            return Err(status::of(Invalid::new("data", "the hub has no file of this size")));
        }
        if let Some(artifact) = artifact {
            parts.push(Digest::of(&data));
            cluster.put_part(artifact, data.into()).await.map_err(status::of)?;
        } else {
            whole.append(&mut data);
        }
        next = requests.message().await?;
    }
    let stored = match artifact {
        Some(artifact) => cluster.finish_upload(artifact, &parts).await.map(drop),
        None => cluster.restore_history_file(history_file(&cluster, &name)?, whole.into()).await,
    };
    stored.map(|()| name).map_err(status::of)
}

async fn receive_journal(
    cluster: &Cluster,
    mut whole: Vec<u8>,
    mut requests: Streaming<FileData>,
) -> Result<(), Status> {
    let invalid = || status::of(Invalid::new("data", "it is no journal of revocations"));
    while let Some(mut next) = requests.message().await? {
        whole.append(&mut next.data);
        if whole.len() > HISTORY_FILE_BYTES_MAX {
            return Err(invalid());
        }
    }
    let Journal { names, contents } = Journal::decode(&whole[..]).map_err(|_| invalid())?;
    cluster.receive_journal(names.into_iter().zip(contents.into_iter().map(Bytes::from)).collect());
    Ok(())
}

fn artifact(name: &str) -> Result<Option<Digest>, Status> {
    name.strip_prefix(FIRMWARE).map(str::parse::<Digest>).transpose().map_err(status::of)
}

fn history_file(cluster: &Cluster, name: &str) -> Result<FileName, Status> {
    let invalid = |_| status::of(Invalid::new("name", "give a name that CopyGroup has returned"));
    let name: FileName = name.parse().map_err(invalid)?;
    shard_id(cluster, name.shard.number()).map(|_| name)
}

/// Ends a stream when its caller is no longer authorized, or the node stops.
fn guarded<T: Send + 'static>(all: Responses<T>, guard: Guard) -> Response<Responses<T>> {
    let responses = stream::try_unfold((all, guard), |(mut all, guard)| async move {
        guard.check()?;
        let next = guard.unless_stopped(async { all.next().await.transpose() }).await?;
        Ok(next.map(|next| (next, (all, guard))))
    });
    Response::new(responses.boxed())
}

/// The records of a group. If the client disconnects early, or announces another number of records than it sent, the
/// stream ends with an error and nothing is restored.
fn received(requests: Streaming<RestoreShardRequest>) -> Records {
    let chunks = stream::try_unfold((requests, 0), move |(mut requests, count)| async move {
        let request = requests.message().await.map_err(|status| status.to_string())?;
        match request.and_then(|request| request.part) {
            Some(Restored::Records(records)) => {
                let chunk = backups::chunk(records);
                let chunk = chunk.map_err(|invalid| invalid.to_string())?;
                let count = count + chunk.records.len() as u64;
                Ok(Some((chunk, (requests, count))))
            }
            Some(Restored::End(sent)) if sent == count => Ok(None),
            Some(Restored::End(sent)) => Err(format!("only {count} of {sent} records arrived")),
            Some(Restored::Shard(_)) | None => Err("the records have no end".to_owned()),
        }
    });
    chunks.boxed()
}
