//! The gRPC service `drover.admin.v1.Messages`: live messages, streams, cursors, histories.

use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::hub::streams::HistoryBounds;
use drover_cluster::wire::request::HISTORY_BYTES_MAX;
use drover_core::gaps::ReaderKind;
use drover_core::ids::Offset;
use drover_core::message::{StoredMessage, StreamPage};
use drover_core::shard_operations::Log;
use drover_edge::service::stream_reader::StreamReader;
use drover_proto::admin::messages_server::Messages;
use drover_proto::admin::{
    self, CommitCursorRequest, DeleteCursorRequest, DeleteCursorResponse, ListCursorsRequest,
    ListCursorsResponse, ReadHistoryRequest, ReadHistoryResponse, ReadStreamRequest,
    SeekCursorRequest, TailRequest,
};
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Response, Status};

use super::auth::caller;
use super::convert::messages::{self, Cursor, ReadHistory};
use super::convert::timestamp;
use super::service::{Reply, Responses, Service, shard_count};
use super::{cursors, status};
use crate::bus::Filter;

/// Pause between two reads of a history while a caller waits for new messages.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// With this many readers of each kind, a list of gaps fits into one response.
const READERS_MAX: usize = 400;

impl Service {
    /// Reads a page of a history. If it is empty and the caller wants to wait, it is read again until the deadline.
    async fn history(&self, read: &ReadHistory) -> Result<Vec<StoredMessage>, Error> {
        let ReadHistory { device, from, until, after, limit, sources, wait } = read;
        let deadline = Instant::now() + wait.unwrap_or_default();
        loop {
            let bounds = HistoryBounds::new(*from..*until, *after);
            let page = self.cluster.own_history(device, bounds, *limit, *sources).await?;
            if !page.is_empty() || Instant::now() >= deadline {
                return Ok(page);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

#[tonic::async_trait]
impl Messages for Service {
    type ReadStreamStream = Responses<admin::ReadStreamResponse>;
    type TailStream = Responses<admin::TailResponse>;

    async fn read_stream(
        &self,
        request: Request<ReadStreamRequest>,
    ) -> Reply<Self::ReadStreamStream> {
        let guard = self.readers.guard(caller(&request))?;
        let shards = shard_count(&self.cluster)?;
        let read = messages::read_stream(request.into_inner(), shards).map_err(status::of)?;
        let reader = StreamReader::open(self.cluster.clone(), read).await.map_err(status::of)?;
        let responses = stream::try_unfold((reader, guard), |(mut reader, guard)| async move {
            guard.check()?;
            let page = guard.unless_stopped(reader.next(&guard)).await?;
            let response = page.map(part).transpose()?;
            Ok(response.map(|response| (response, (reader, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn commit_cursor(&self, request: Request<CommitCursorRequest>) -> Reply<admin::Cursor> {
        cursors::commit(&self.cluster, Log::Messages, request.into_inner()).await
    }

    async fn seek_cursor(&self, request: Request<SeekCursorRequest>) -> Reply<admin::Cursor> {
        cursors::seek(&self.cluster, Log::Messages, request.into_inner()).await
    }

    async fn list_cursors(
        &self,
        request: Request<ListCursorsRequest>,
    ) -> Reply<ListCursorsResponse> {
        let group = request.into_inner().consumer_group;
        let cursors = cursors::list(&self.cluster, group, |state| state.cursors).await?;
        Ok(Response::new(ListCursorsResponse { cursors }))
    }

    async fn delete_cursor(
        &self,
        request: Request<DeleteCursorRequest>,
    ) -> Reply<DeleteCursorResponse> {
        let request = request.into_inner();
        let cursor = cursors::parse(&self.cluster, request.shard, request.consumer_group, 0)?;
        let Cursor { shard, group, .. } = cursor;
        self.cluster.delete_cursor(shard, group).await.map_err(status::of)?;
        Ok(Response::new(DeleteCursorResponse {}))
    }

    async fn list_gaps(
        &self,
        _: Request<admin::ListGapsRequest>,
    ) -> Reply<admin::ListGapsResponse> {
        let (losses, now) = (self.cluster.losses().await.map_err(status::of)?, self.cluster.now());
        let of_kind = |kind: ReaderKind| {
            losses.iter().filter(move |(it, _)| it.kind == kind).take(READERS_MAX)
        };
        let readers =
            ReaderKind::ALL.into_iter().flat_map(of_kind).map(|(reader, loss)| admin::ReaderGaps {
                kind: reader.kind.name().to_owned(),
                name: reader.name.clone(),
                missed: loss.missed,
                last_gap: loss.at.map(timestamp),
                warning: loss.warning(now).unwrap_or_default().to_owned(),
            });
        Ok(Response::new(admin::ListGapsResponse { readers: readers.collect() }))
    }

    async fn read_history(
        &self,
        request: Request<ReadHistoryRequest>,
    ) -> Reply<ReadHistoryResponse> {
        let read = ReadHistory::try_from(request.into_inner()).map_err(status::of)?;
        let mut page = self.history(&read).await.map_err(status::of)?;
        let bytes: u64 = page.iter().map(|stored| stored.message.bytes()).sum();
        let is_full = page.len() >= read.limit as usize || bytes >= HISTORY_BYTES_MAX as u64;
        let goes_on = is_full || read.wait.is_some();
        let last = page.last().map(|message| message.offset).or(read.after).filter(|_| goes_on);
        // The store finds a stamp from the future under the time at which the clock was corrected.
        page.retain(|stored| stored.at < read.until);
        self.cluster.add_causes(&mut page).await;
        let messages = page.into_iter().map(message).collect::<Result<_, _>>()?;
        let next_page_token = last.as_ref().map(Offset::to_string).unwrap_or_default();
        Ok(Response::new(ReadHistoryResponse { messages, next_page_token }))
    }

    async fn tail(&self, request: Request<TailRequest>) -> Reply<Self::TailStream> {
        let guard = self.readers.guard(caller(&request))?;
        let filter = Filter::try_from(request.into_inner()).map_err(status::of)?;
        let subscription = self.bus.subscribe(filter).await;
        let responses = stream::try_unfold((subscription, guard), |(mut live, guard)| async move {
            let response = guard.unless_stopped(guard.wait(live.next())).await?;
            Ok(response.map(|response| (response, (live, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }
}

fn part(page: StreamPage) -> Result<admin::ReadStreamResponse, Status> {
    let messages = page.messages.into_iter().map(message).collect::<Result<_, _>>()?;
    let (next_offset, skipped) = (page.next.get(), page.removed);
    Ok(admin::ReadStreamResponse { messages, next_offset, skipped })
}

pub(crate) fn message(stored: StoredMessage) -> Result<admin::Message, Status> {
    let (shard, offset) = (stored.shard, stored.offset);
    messages::message(stored).map_err(|error| {
        let text =
            format!("shard {shard}, offset {offset}: what is stored is not a message: {error}");
        status::refused(Code::DataLoss, "CORRUPT_MESSAGE", &text)
    })
}
