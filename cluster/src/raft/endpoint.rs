//! A replica as its peers reach it: it answers their Raft messages, installs their snapshots, and serves copies for backups.

use std::sync::Arc;

use drover_proto::cluster::envelope::Body;
use drover_proto::cluster::failure::Kind;
use drover_proto::cluster::{Failure, SnapshotHeader, SnapshotInstalled};
use futures::future::BoxFuture;
use futures::stream::{StreamExt, TryStreamExt};
use openraft::ReadPolicy;
use tonic::Status;

use super::catch_up::PATIENCE;
use super::group::{Group, Raft};
use super::position::Position;
use super::snapshot::{CHUNK_BYTES, Outgoing};
use super::types::log_id_to_record;
use super::{messages as wire, receive, transport};
use crate::peers::replicas::{Parts, Receiving, Replica};
use crate::peers::snapshot_rate_limit::SnapshotRateLimit;
use crate::storage::{self, Storage};

pub(super) struct Endpoint {
    pub(super) group: Group,
    pub(super) storage: Arc<dyn Storage>,
    pub(super) rate_limit: Arc<SnapshotRateLimit>,
}

#[tonic::async_trait]
impl Replica for Endpoint {
    fn incarnation(&self) -> u16 {
        self.group.replica().incarnation()
    }

    fn answer(&self, message: Body) -> BoxFuture<'static, Body> {
        if let Body::AppendEntries(append) = &message {
            let committed = append.leader_commit.as_ref().map_or(0, |id| id.index);
            self.group.expect_applied(committed, PATIENCE);
            self.group.set_led_at(Some(tokio::time::Instant::now()));
        }
        let (raft, has_readers) = (self.group.raft().clone(), self.group.has_tail_readers());
        Box::pin(
            async move { answer(raft, message, has_readers).await.unwrap_or_else(Body::Failure) },
        )
    }

    async fn install(
        &self,
        header: SnapshotHeader,
        parts: Parts,
        receiving: Receiving,
    ) -> Result<SnapshotInstalled, Status> {
        receive::install(&self.group, &*self.storage, header, parts, receiving).await
    }

    async fn read(&self) -> Result<Parts, Status> {
        let (group, replica) = (self.group.id(), self.group.clone());
        let passed = replica.raft().ensure_linearizable(ReadPolicy::ReadIndex).await;
        passed.map_err(|error| Status::unavailable(error.to_string()))?;
        let internal = |error: storage::Error| {
            replica.note_unreadable(&error);
            Status::internal(error.to_string())
        };
        let span = replica.span();
        let export = self.storage.export(span, CHUNK_BYTES).map_err(internal)?;
        let position = Position::find(group, &export.group).map_err(internal)?;
        if position.span != Some(span) {
            return Err(Status::unavailable("the group has just been split"));
        }
        let header = SnapshotHeader {
            group: group.number(),
            last_log_id: position.last.as_ref().map(log_id_to_record),
            ..SnapshotHeader::default()
        };
        let chunks = Outgoing { chunks: export.chunks }.into_stream();
        // A backup may be the only reader of old records.
        let chunks = chunks.inspect_err(move |error| replica.note_unreadable(error));
        let rate_limit = Arc::clone(&self.rate_limit);
        Ok(transport::parts(header, chunks, transport::Failure::default(), rate_limit)
            .map(Ok)
            .boxed())
    }
}

/// The answer of a replica to a Raft message.
#[expect(clippy::wildcard_enum_match_arm, reason = "the caller passes only Raft messages")]
async fn answer(raft: Raft, body: Body, has_readers: bool) -> Result<Body, Failure> {
    Ok(match body {
        Body::AppendEntries(message) => {
            let request = wire::append_from_proto(message).map_err(invalid)?;
            let response = raft.append_entries(request).await.map_err(stopped)?;
            Body::AppendEntriesResponse(wire::append_response_to_proto(&response, has_readers))
        }
        Body::Vote(message) => {
            let request = wire::vote_from_proto(message).map_err(invalid)?;
            let response = raft.vote(request).await.map_err(stopped)?;
            Body::VoteResponse(wire::vote_response_to_proto(&response))
        }
        Body::PreVote(message) => {
            let request = wire::vote_from_proto(message).map_err(invalid)?;
            let response = raft.pre_vote(request).await.map_err(stopped)?;
            Body::VoteResponse(wire::vote_response_to_proto(&response))
        }
        Body::TransferLeader(message) => {
            let request = wire::transfer_from_proto(message).map_err(invalid)?;
            let response = raft.handle_transfer_leader(request).await.map_err(stopped)?;
            Body::TransferLeaderResponse(wire::transfer_response_to_proto(&response))
        }
        _ => return Err(invalid("this is not a Raft message")),
    })
}

fn invalid(problem: impl ToString) -> Failure {
    let text = problem.to_string();
    tracing::warn!(text, "a peer sent an invalid message");
    Failure { kind: Kind::Invalid.into(), text }
}

fn stopped(problem: impl ToString) -> Failure {
    Failure { kind: Kind::Stopped.into(), text: problem.to_string() }
}
