//! How commands have ended, and purging those that wait.
//!
//! Feedback is read from the cursors of one consumer group. A lock token names a shard and the end of a batch, so any node can
//! complete it. Nothing is locked: until then, each reader gets the same records.

use drover_cluster::{Cluster, Error};
use drover_core::access::Permission::ServiceConnect;
use drover_core::change::Refusal;
use drover_core::feedback::FeedbackPage;
use drover_core::ids::{Offset, ShardId};
use drover_core::operations::PurgeCommands;
use drover_core::shard_operations::{CommitCursor, Log};
use drover_edge::service::feedback::{BATCH, GROUP, shown, unread};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::request::Call;
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::problem::{LOCK_LOST, Problem};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        operation("DELETE /devices/{device}/commands", &[ServiceConnect], purge).filtered(),
        operation("GET /messages/serviceBound/feedback", &[ServiceConnect], receive),
        operation("DELETE /messages/serviceBound/feedback/{lock}", &[ServiceConnect], complete),
        operation(
            "POST /messages/serviceBound/feedback/{lock}/abandon",
            &[ServiceConnect],
            abandon,
        ),
    ]
}

async fn purge(call: Call) -> Answer {
    let id = call.identity()?;
    let count = call.cluster().ask(&id, PurgeCommands).await?.count;
    Ok(response::json(
        json!({ "totalMessagesPurged": count, "deviceId": id.as_str(), "moduleId": null }),
    ))
}

/// Answers from the shard with the oldest record, so that a busy shard does not hide the others.
async fn receive(call: Call) -> Answer {
    let shards = call.cluster().meta().ok_or(Error::NotInitialized)?.shard_count.shards();
    let pages = try_join_all(shards.map(|shard| waiting(call.cluster(), shard))).await?;
    let firsts = pages.iter().filter_map(|page| Some((page.records.first()?, page)));
    let Some((first, page)) = firsts.min_by_key(|(first, _)| first.feedback.at) else {
        return Ok(response::no_content());
    };
    let records: Value = page.records.iter().map(shown).collect();
    Ok(response::tagged(format!("{}-{}", first.shard, page.next), records))
}

async fn complete(call: Call) -> Answer {
    let (shard, next) = locked(&call).await?;
    let commit = CommitCursor { log: Log::Feedback, group: GROUP.to_owned(), next };
    match call.cluster().ask_shard(shard, commit).await {
        Ok(_) => Ok(response::no_content()),
        Err(Error::Refused(Refusal::CursorBehind { .. })) => Err(lock_lost()),
        Err(error) => Err(error.into()),
    }
}

async fn abandon(call: Call) -> Answer {
    locked(&call).await.map(|_| response::no_content())
}

async fn waiting(cluster: &Cluster, shard: ShardId) -> Result<FeedbackPage, Error> {
    let (from, _) = unread(cluster, shard).await?;
    cluster.read_feedback(shard, from, BATCH, 0).await
}

/// The end of the batch that the path names, if it is not completed.
async fn locked(call: &Call) -> Result<(ShardId, Offset), Problem> {
    let shards = call.cluster().meta().ok_or(Error::NotInitialized)?.shard_count;
    let parse = || {
        let (shard, next) = call.name("lock").trim_matches('"').split_once('-')?;
        Some((ShardId::new(shard.parse().ok()?, shards)?, Offset::new(next.parse().ok()?)))
    };
    let (shard, next) = parse().ok_or_else(lock_lost)?;
    let (from, end) = unread(call.cluster(), shard).await?;
    if from < next && next <= end { Ok((shard, next)) } else { Err(lock_lost()) }
}

fn lock_lost() -> Problem {
    Problem::new(
        LOCK_LOST,
        "this feedback is completed or unknown: use the ETag of the newest answer",
    )
}
