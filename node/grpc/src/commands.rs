//! The gRPC service `drover.admin.v1.Commands`: sends commands, reads mailboxes and feedback.

use std::sync::Arc;

use drover_cluster::Cluster;
use drover_cluster::hub::audit::current_holder;
use drover_core::ids::CommandSequence;
use drover_core::operations::{CancelCommand, PurgeCommands};
use drover_core::shard_operations::Log;
use drover_edge::service::stream_guard::Guard;
use drover_edge::service::stream_reader::FeedbackReader;
use drover_proto::admin::commands_server::Commands;
use drover_proto::admin::{
    self, CancelCommandRequest, CancelCommandResponse, CommitCursorRequest, GetCommandRequest,
    ListCommandsRequest, ListCommandsResponse, ListCursorsRequest, ListCursorsResponse,
    PurgeCommandsRequest, PurgeCommandsResponse, ReadFeedbackRequest, ReadFeedbackResponse,
    SeekCursorRequest, SendCommandRequest, SendCommandResponse, SendCommandsRequest,
    SendCommandsResponse, SendCommandsResult, send_commands_result,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use tonic::{Code, Request, Response, Status, Streaming};

use super::auth::caller;
use super::convert::commands::{self, List, Send};
use super::convert::identity;
use super::service::{Reply, Responses, Service, shard_count};
use super::{cursors, status};

/// Commands of one call that are sent to their mailboxes at the same time.
const SENDS_CONCURRENCY: usize = 256;
/// The most results in one answer of `send_commands`.
const RESULTS_MAX: usize = 256;

#[tonic::async_trait]
impl Commands for Service {
    type SendCommandsStream = Responses<SendCommandsResponse>;
    type ReadFeedbackStream = Responses<ReadFeedbackResponse>;

    async fn send_command(
        &self,
        request: Request<SendCommandRequest>,
    ) -> Reply<SendCommandResponse> {
        Ok(Response::new(send(&self.cluster, request.into_inner()).await?))
    }

    async fn send_commands(
        &self,
        request: Request<Streaming<SendCommandsRequest>>,
    ) -> Reply<Self::SendCommandsStream> {
        let guard = Arc::new(self.readers.guard(caller(&request))?);
        let results = send_all(self.cluster.clone(), request.into_inner(), Arc::clone(&guard));
        let results = results.ready_chunks(RESULTS_MAX).boxed();
        let responses = stream::try_unfold((results, guard), |(mut results, guard)| async move {
            let chunk =
                guard.unless_stopped(async { Ok::<_, Status>(results.next().await) }).await?;
            let results_of = |chunk: Vec<_>| chunk.into_iter().collect::<Result<Vec<_>, Status>>();
            let response = chunk.map(results_of).transpose()?;
            Ok(response.map(|sent| (SendCommandsResponse { results: sent }, (results, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn list_commands(
        &self,
        request: Request<ListCommandsRequest>,
    ) -> Reply<ListCommandsResponse> {
        let list = List::try_from(request.into_inner()).map_err(status::of)?;
        let List { device, after, limit, with_bodies } = list;
        let page = self.cluster.commands(&device, after, limit, with_bodies).await;
        let page = page.map_err(status::of)?;
        let shown = page.commands.into_iter();
        let shown = shown.map(|command| commands::command_with_content(&device, command));
        let commands = shown.collect::<Result<_, _>>().map_err(|invalid| {
            let text = format!("what is stored is not a command: {}", invalid.problem);
            status::refused(Code::DataLoss, "CORRUPT_COMMAND", &text)
        })?;
        let next_page_token =
            page.next.as_ref().map(CommandSequence::to_string).unwrap_or_default();
        Ok(Response::new(ListCommandsResponse { commands, next_page_token }))
    }

    async fn get_command(&self, request: Request<GetCommandRequest>) -> Reply<admin::Command> {
        let GetCommandRequest { device_id, module_id, message_id } = request.into_inner();
        let device = identity(&device_id, &module_id).map_err(status::of)?;
        let id = commands::command_id(&message_id).map_err(status::of)?;
        let command = self.cluster.command(&device, &id).await.map_err(status::of)?;
        Ok(Response::new(commands::command(&device, command)))
    }

    async fn cancel_command(
        &self,
        request: Request<CancelCommandRequest>,
    ) -> Reply<CancelCommandResponse> {
        let CancelCommandRequest { device_id, module_id, message_id } = request.into_inner();
        let device = identity(&device_id, &module_id).map_err(status::of)?;
        let id = commands::command_id(&message_id).map_err(status::of)?;
        let command =
            self.cluster.ask(&device, CancelCommand { command: id }).await.map_err(status::of)?;
        let restored = self.cluster.meta().and_then(|meta| meta.restore).map(|it| it.at);
        let may_have_been_delivered = command.may_have_been_delivered(restored);
        let command = Some(commands::command(&device, *command));
        Ok(Response::new(CancelCommandResponse { command, may_have_been_delivered }))
    }

    async fn purge_commands(
        &self,
        request: Request<PurgeCommandsRequest>,
    ) -> Reply<PurgeCommandsResponse> {
        let PurgeCommandsRequest { device_id, module_id } = request.into_inner();
        let device = identity(&device_id, &module_id).map_err(status::of)?;
        let purged = self.cluster.ask(&device, PurgeCommands).await.map_err(status::of)?;
        let (count, may_have_been_delivered) = (purged.count, purged.sent);
        Ok(Response::new(PurgeCommandsResponse { count, may_have_been_delivered }))
    }

    async fn read_feedback(
        &self,
        request: Request<ReadFeedbackRequest>,
    ) -> Reply<Self::ReadFeedbackStream> {
        let guard = self.readers.guard(caller(&request))?;
        let shards = shard_count(&self.cluster)?;
        let read = commands::read_feedback(request.into_inner(), shards).map_err(status::of)?;
        let reader = FeedbackReader::open(self.cluster.clone(), read).await.map_err(status::of)?;
        let responses = stream::try_unfold((reader, guard), |(mut reader, guard)| async move {
            guard.check()?;
            let page = guard.unless_stopped(reader.next(&guard)).await?;
            let response = page.map(|page| ReadFeedbackResponse {
                next_offset: page.next.get(),
                feedback: page.records.into_iter().map(commands::feedback).collect(),
            });
            Ok(response.map(|response| (response, (reader, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn commit_feedback_cursor(
        &self,
        request: Request<CommitCursorRequest>,
    ) -> Reply<admin::Cursor> {
        cursors::commit(&self.cluster, Log::Feedback, request.into_inner()).await
    }

    async fn seek_feedback_cursor(
        &self,
        request: Request<SeekCursorRequest>,
    ) -> Reply<admin::Cursor> {
        cursors::seek(&self.cluster, Log::Feedback, request.into_inner()).await
    }

    async fn list_feedback_cursors(
        &self,
        request: Request<ListCursorsRequest>,
    ) -> Reply<ListCursorsResponse> {
        let group = request.into_inner().consumer_group;
        let cursors = cursors::list(&self.cluster, group, |state| state.feedback_cursors).await?;
        Ok(Response::new(ListCursorsResponse { cursors }))
    }
}

async fn send(
    cluster: &Cluster,
    request: SendCommandRequest,
) -> Result<SendCommandResponse, Status> {
    let Send { device, command } = Send::try_from(request).map_err(status::of)?;
    let queued = cluster.send_command(&device, command).await.map_err(status::of)?;
    Ok(SendCommandResponse {
        command: Some(commands::command(&device, *queued.command)),
        duplicate: queued.duplicate,
        superseded: queued.superseded,
    })
}

/// Ends the requests after their first error. tonic would decode a refused request again at each poll.
fn until_error<T, E>(
    requests: impl Stream<Item = Result<T, E>> + Unpin,
) -> impl Stream<Item = Result<T, E>> {
    stream::try_unfold(requests, |mut requests| async move {
        let request = requests.next().await.transpose()?;
        Ok::<_, E>(request.map(|request| (request, requests)))
    })
}

/// The results of a call's commands, in the order in which they finish.
fn send_all(
    cluster: Cluster,
    requests: Streaming<SendCommandsRequest>,
    guard: Arc<Guard>,
) -> impl Stream<Item = Result<SendCommandsResult, Status>> + std::marker::Send {
    let commands = until_error(requests)
        .map_ok(|request| stream::iter(request.commands.into_iter().map(Ok::<_, Status>)))
        .try_flatten();
    let sends = commands.zip(stream::iter(0..)).map(move |(command, index)| {
        let (cluster, guard) = (cluster.clone(), Arc::clone(&guard));
        async move {
            cluster.back_ends().pace(&current_holder(), 1).await;
            // The call may have been idle since before its credential was revoked.
            guard.check()?;
            let result = match send(&cluster, command?).await {
                Ok(sent) => send_commands_result::Result::Sent(sent),
                Err(refused) => send_commands_result::Result::Error(status::bulk_error(&refused)),
            };
            Ok(SendCommandsResult { index, result: Some(result) })
        }
    });
    sends.buffer_unordered(SENDS_CONCURRENCY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_request_is_decoded_after_a_refused_one() {
        let mut requests = stream::iter([Ok(1), Err(2), Err(3)]);
        assert_eq!(until_error(&mut requests).collect::<Vec<_>>().await, [Ok(1), Err(2)]);
        assert_eq!(requests.next().await, Some(Err(3)));
    }
}
