//! The gRPC service `drover.admin.v1.Backups`: copies the groups of a cluster, and restores them.

use drover_cluster::hub::artifacts::Digest;
use drover_cluster::hub::backups::{Chunk, Records, artifacts_in};
use drover_core::ids::{GroupId, ShardId};
use drover_proto::admin::backups_server::Backups;
use drover_proto::admin::copy_group_response::Part as Copied;
use drover_proto::admin::restore_shard_request::Part as Restored;
use drover_proto::admin::{
    Artifact, BeginRestoreRequest, BeginRestoreResponse, CopyGroupRequest, CopyGroupResponse,
    EndRestoreRequest, EndRestoreResponse, GroupMoment, RestoreArtifactRequest, RestorePartRequest,
    RestorePartResponse, RestoreShardRequest, RestoreShardResponse,
};
use futures::stream::{self, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::auth::caller;
use super::convert::{backups, firmware};
use super::service::{Reply, Responses, Service, shard_count};
use super::status::{self, Invalid};

#[tonic::async_trait]
impl Backups for Service {
    type CopyGroupStream = Responses<CopyGroupResponse>;
    type RestoreArtifactStream = Responses<Artifact>;
    type RestoreShardStream = Responses<RestoreShardResponse>;

    async fn copy_group(&self, request: Request<CopyGroupRequest>) -> Reply<Self::CopyGroupStream> {
        let guard = self.readers.guard(caller(&request))?;
        let group = match request.into_inner().shard {
            Some(number) => GroupId::Shard(self.shard_id(number)?),
            None => GroupId::Meta,
        };
        let copy = self.cluster.copy_group(group).await.map_err(status::of)?;
        let (term, index, shard_count) = (copy.term, copy.index, copy.span.width());
        let moment = Copied::Moment(GroupMoment { term, index, shard_count });
        let records = copy.chunks.flat_map(move |chunk| {
            stream::iter(match chunk {
                Ok(chunk) => copied(group, chunk).map(Ok).collect(),
                Err(error) => vec![Err(Status::aborted(error.to_string()))],
            })
        });
        let parts = stream::once(std::future::ready(Ok(moment))).chain(records).boxed();
        let responses = stream::try_unfold((parts, guard), |(mut parts, guard)| async move {
            guard.check()?;
            let next = async { parts.next().await.transpose() };
            let part = guard.unless_stopped(next).await?;
            Ok(part.map(|part| (CopyGroupResponse { part: Some(part) }, (parts, guard))))
        });
        Ok(Response::new(responses.boxed()))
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

    async fn restore_part(
        &self,
        request: Request<RestorePartRequest>,
    ) -> Reply<RestorePartResponse> {
        self.cluster.restoring().map_err(status::of)?;
        let RestorePartRequest { sha256, data } = request.into_inner();
        let artifact = sha256.parse::<Digest>().map_err(status::of)?;
        self.cluster.put_part(artifact, data.into()).await.map_err(status::of)?;
        Ok(Response::new(RestorePartResponse {}))
    }

    /// A stream for the same reason.
    async fn restore_artifact(
        &self,
        request: Request<RestoreArtifactRequest>,
    ) -> Reply<Self::RestoreArtifactStream> {
        self.cluster.restoring().map_err(status::of)?;
        let RestoreArtifactRequest { sha256, parts } = request.into_inner();
        let artifact = sha256.parse::<Digest>().map_err(status::of)?;
        let parts = parts.iter().map(|part| Digest::try_from(part.as_slice()));
        let parts = parts.collect::<Result<Vec<_>, _>>().map_err(status::of)?;
        let cluster = self.cluster.clone();
        let restored = async move {
            let restored = cluster.finish_upload(artifact, &parts).await;
            restored.map(firmware::artifact).map_err(status::of)
        };
        Ok(Response::new(stream::once(restored).boxed()))
    }

    async fn end_restore(&self, _: Request<EndRestoreRequest>) -> Reply<EndRestoreResponse> {
        self.cluster.end_restore().await.map_err(status::of)?;
        Ok(Response::new(EndRestoreResponse {}))
    }
}

impl Service {
    pub(super) fn shard_id(&self, number: u32) -> Result<ShardId, Status> {
        let count = shard_count(&self.cluster)?;
        ShardId::new(number, count).ok_or_else(|| {
            let problem = format!("there is no such shard: use 0 to {}", count.get() - 1);
            status::of(Invalid::new("shard", problem))
        })
    }
}

/// The records of a chunk, then the artifacts that they name.
fn copied(group: GroupId, chunk: Chunk) -> impl Iterator<Item = Copied> {
    let artifacts = if group == GroupId::Meta { artifacts_in(&chunk) } else { Vec::new() };
    let artifacts = artifacts.into_iter().map(firmware::artifact).map(Copied::Artifact);
    std::iter::once(Copied::Records(backups::records(chunk))).chain(artifacts)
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
