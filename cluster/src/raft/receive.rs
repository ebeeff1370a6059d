//! The receiving side of a snapshot: collects its parts, verifies them, and gives one snapshot to Raft.
//!
//! Raft gets a snapshot only when it is complete and verified, so a sender that dies halfway costs nothing but time. The sending
//! side is in `transport`.

use std::time::Duration;

use drover_core::ids::{GroupId, Span};
use drover_proto::cluster::snapshot_part::Part;
use drover_proto::cluster::{
    SnapshotChunk, SnapshotEnd, SnapshotHeader, SnapshotInstalled, SnapshotPart,
};
use futures::stream::{self, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tonic::Status;

use super::group::Group;
use super::messages as wire;
use super::position::Position;
use super::snapshot::{Checksum, Incoming, SnapshotData};
use super::types::{
    LogId, Snapshot, SnapshotMeta, StoredMembership, Vote, membership_from_record, vote_to_record,
};
use crate::peers::replicas::{Parts, Receiving, next};
use crate::storage::{self, Chunk, Storage, Table, Usage, keys};

/// How long a replica may take to apply its log up to a split.
const SPLIT_TIMEOUT: Duration = Duration::from_mins(5);

/// Receives the parts after the header, and installs the snapshot.
pub(super) async fn install(
    replica: &Group,
    storage: &dyn Storage,
    header: SnapshotHeader,
    parts: Parts,
    receiving: Receiving,
) -> Result<SnapshotInstalled, Status> {
    let group = replica.id();
    let vote = wire::required_vote(header.vote).map_err(invalid)?;
    let membership =
        membership_from_record(header.membership.unwrap_or_default()).map_err(invalid)?;
    let membership_at = wire::optional_log_id(header.membership_log_id).map_err(invalid)?;
    let meta = SnapshotMeta {
        last_log_id: wire::optional_log_id(header.last_log_id).map_err(invalid)?,
        last_membership: StoredMembership::new(membership_at, membership),
    };
    // The replica is not ready from now on, even if this attempt fails.
    replica.expect_applied(meta.last_log_id.map_or(0, |id| id.index), Duration::ZERO);
    let (position, mut parts) = position(group, parts).await?;
    let span = position.span.unwrap_or(group.into());
    check_covered(replica, span)?;
    let mut incoming = Incoming::begin(storage, span).map_err(|error| not_stored(group, error))?;
    let end = loop {
        match next(&mut parts).await? {
            Part::Chunk(part) => {
                let chunk = chunk(span, part)?;
                receiving.add(chunk.bytes());
                let added = check_room(storage).and_then(|()| incoming.add(chunk));
                added.map_err(|error| not_stored(group, error))?;
            }
            Part::End(end) => break end,
            Part::Header(_) => return Err(Status::invalid_argument("a second header")),
        }
    };
    verify(incoming.checksum(), end)?;
    if let Some(split) = position.split.filter(|_| span != replica.span()) {
        apply_split(replica, vote, split).await?;
    }
    check_covered(replica, span)?;

    tracing::info!(%group, records = end.records, "received a snapshot");
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Incoming(incoming) };
    let installed = replica.raft().install_full_snapshot(vote, snapshot).await.map_err(failed)?;
    Ok(SnapshotInstalled { vote: Some(vote_to_record(&installed.vote)) })
}

/// A snapshot may use half of the reserve, as the log and the files of history may.
fn check_room(storage: &dyn Storage) -> Result<(), storage::Error> {
    match storage.usage() {
        Ok(Usage { free_bytes, reserve_bytes, .. }) if free_bytes < reserve_bytes / 2 => {
            Err(storage::Error::Full { free_bytes, reserve_bytes })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// This code makes the leader pause before its next attempt.
fn not_stored(group: GroupId, error: storage::Error) -> Status {
    tracing::warn!(%group, %error, "cannot store a snapshot: the replica stays behind");
    Status::resource_exhausted(error.to_string())
}

/// Reads the position from the first chunk, and returns it with the same parts.
pub(super) async fn position(
    group: GroupId,
    mut parts: Parts,
) -> Result<(Position, Parts), Status> {
    let first = next(&mut parts).await?;
    let records: Vec<_> = match &first {
        Part::Chunk(part) if Table::applied(part.table) == Some(Table::Group) => {
            part.keys.iter().cloned().zip(part.values.iter().cloned()).take(1).collect()
        }
        Part::Chunk(_) | Part::End(_) | Part::Header(_) => Vec::new(),
    };
    let position = Position::find(group, &records).map_err(invalid)?;
    Ok((position, stream::iter([Ok(SnapshotPart { part: Some(first) })]).chain(parts).boxed()))
}

/// Refuses a snapshot from before a split that this replica knows: it would overwrite the new group. A later one will fit.
fn check_covered(replica: &Group, span: Span) -> Result<(), Status> {
    let own = replica.span();
    if span.width() <= own.width() {
        return Ok(());
    }
    Err(Status::unavailable(format!("the snapshot is of {span}, and the replica of {own}")))
}

/// Applies the log up to a split, if it has that entry. The replica may be one of the majority that has committed it. If it let the
/// snapshot remove the shards of the new group, only a minority would have their records.
async fn apply_split(replica: &Group, vote: Vote, split: LogId) -> Result<(), Status> {
    // The sender of the snapshot leads and has committed this entry, so it could have sent this heartbeat itself.
    let (prev_log_id, leader_commit) = (Some(split), Some(split));
    let heartbeat = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit };
    if replica.raft().append_entries(heartbeat).await.map_err(failed)?.is_success() {
        let wait = replica.raft().wait(Some(SPLIT_TIMEOUT));
        wait.applied_index_at_least(Some(split.index), "a split").await.map_err(failed)?;
    }
    Ok(())
}

/// Checks that all records belong to the group: others would overwrite those of another group.
pub(crate) fn chunk(span: Span, part: SnapshotChunk) -> Result<Chunk, Status> {
    let table = Table::applied(part.table)
        .ok_or_else(|| Status::invalid_argument("a table that is not part of snapshots"))?;
    if part.keys.len() != part.values.len() {
        return Err(Status::invalid_argument("keys without values"));
    }
    let own = keys::all(span);
    if !part.keys.iter().all(|key| own.start[..] <= key[..] && key[..] < own.end[..]) {
        return Err(Status::invalid_argument("a record of another group"));
    }
    Ok(Chunk { table, records: part.keys.into_iter().zip(part.values).collect() })
}

pub(crate) fn verify(received: Checksum, sent: SnapshotEnd) -> Result<(), Status> {
    let sent = Checksum { records: sent.records, crc32: sent.crc32 };
    if received == sent {
        return Ok(());
    }
    let text = format!("received {received:?}, but {sent:?} was sent");
    Err(Status::data_loss(text))
}

fn invalid(problem: impl ToString) -> Status {
    Status::invalid_argument(problem.to_string())
}

fn failed(problem: impl ToString) -> Status {
    Status::internal(problem.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drover_core::ids::{ShardCount, ShardId};

    use super::*;

    fn part(table: u32, key: &'static [u8]) -> SnapshotChunk {
        let (keys, values) = (vec![Bytes::from_static(key)], vec![Bytes::new()]);
        SnapshotChunk { table, keys, values }
    }

    #[test]
    fn a_record_of_another_group_or_of_the_log_is_refused() {
        let count = ShardCount::new(16).expect("a legal count");
        let group =
            Span::new(ShardId::new(3, count).expect("a shard of 16"), 2).expect("two shards");
        assert!(chunk(group, part(2, b"\0\0\0\x03device")).is_err());
        assert!(chunk(group, part(2, b"\0\0\0\x05device")).is_ok());
        assert!(chunk(group, part(2, b"\0\0\0\x06device")).is_err());
        assert!(chunk(group, part(0, b"\0\0\0\x05entry")).is_err());
        assert!(chunk(group, part(99, b"\0\0\0\x05device")).is_err());
    }

    #[test]
    fn a_snapshot_that_differs_from_what_was_sent_is_refused() {
        let received = Checksum { records: 2, crc32: 7 };
        assert!(verify(received, SnapshotEnd { records: 2, crc32: 7 }).is_ok());
        assert!(verify(received, SnapshotEnd { records: 3, crc32: 7 }).is_err());
        assert!(verify(received, SnapshotEnd { records: 2, crc32: 8 }).is_err());
    }
}
