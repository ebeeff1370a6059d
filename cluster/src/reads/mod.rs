//! Reads of a shard. Each is a type that implements [`Read`], in the file of its noun, and has one row in the list of `features`.
//!
//! A read runs at the shard's leader. Another node forwards it by its number, and the leader never forwards it again.

pub(crate) mod alarms;
pub(crate) mod consumers;
pub(crate) mod devices;
pub(crate) mod history;
pub(crate) mod mailboxes;
pub(crate) mod positions;
pub(crate) mod readings;
pub(crate) mod registrations;
pub(crate) mod scopes;
pub(crate) mod streams;
pub(crate) mod summaries;
mod view;

pub(crate) use view::{Page, Read, ReadError, ShardView};

use bytes::Bytes;
use drover_core::ids::{DeviceId, ShardId};
use tokio::time::Instant;

use crate::error::Error;
use crate::shard::shared::Shared;
use crate::wire::record;
use crate::wire::request::{Request, Response, decode_request};

/// A read that has a row in the list.
pub(crate) trait Listed: Read {
    const NUMBER: u32;

    /// The one identity that the read is about. Without it, a scoped handle refuses the read.
    fn subject(&self) -> Option<&DeviceId> {
        None
    }
}

/// Sends a read to the shard's leader, which may be this node, and retries until `deadline`.
pub(crate) async fn route<R: Listed>(
    shared: &Shared,
    shard: ShardId,
    read: &R,
    deadline: Instant,
) -> Result<R::Answer, Error> {
    let request = Request::Read { number: R::NUMBER, read: record::encode(read) };
    let here = || serve(shared, shard, read, deadline);
    shared.router.ask(shard, &request, deadline, here).await
}

async fn serve<R: Read>(
    shared: &Shared,
    shard: ShardId,
    read: &R,
    deadline: Instant,
) -> Response<R::Answer> {
    read.serve(&ShardView::at_leader(shared, shard, deadline)?).await
}

/// Serves a read of a peer.
pub(crate) async fn serve_encoded<R: Read>(shared: &Shared, shard: ShardId, read: Bytes) -> Bytes {
    let deadline = Instant::now() + shared.config.limits.deadline;
    let response = match decode_request::<R>(read) {
        Ok(read) => serve(shared, shard, &read, deadline).await,
        Err(failure) => Err(failure),
    };
    record::encode(&response)
}
