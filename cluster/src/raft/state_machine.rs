//! The state machine for openraft: hands committed entries to `apply`, and keeps the applied position.
//!
//! All entries that openraft passes in one call become one batch of storage: records, chunks, the stream's state and the applied
//! index are written together, so that a crash leaves all of it or nothing. Callers are answered when the batch is visible. It is
//! not fsynced, because the log is, and can be replayed.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use drover_core::ids::{Etag, GroupId};
use futures::{Stream as AsyncStream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use super::position::Position;
use super::snapshot::{CHUNK_BYTES, Outgoing, SnapshotData};
use super::types::{LogId, Proposal, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::apply::meta::MetaState;
use crate::apply::response::Response;
use crate::apply::shard::ShardState;
use crate::apply::view::View;
use crate::storage::segments::seal;
use crate::storage::{Error, Storage};
use crate::wire::record;

/// Collected writes are stored at this number, so that a long replay does not fill memory.
const WRITES_MAX: usize = 4096;

/// A group's applied state, and its position in the log.
pub struct StateMachine {
    group: GroupId,
    storage: Arc<dyn Storage>,
    position: Position,
    state: State,
    answers: Vec<(ApplyResponder<TypeConfig>, Response)>,
    unsupported: Arc<OnceLock<String>>,
    records: Arc<parking_lot::RwLock<()>>,
}

enum State {
    Meta(Box<MetaState>),
    Shard(Box<ShardState>),
}

impl fmt::Debug for StateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachine")
            .field("group", &self.group)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl StateMachine {
    /// Loads the state of the group.
    pub fn open(storage: Arc<dyn Storage>, group: GroupId) -> Result<(Self, View), Error> {
        let (state, view) = match group {
            GroupId::Meta => {
                let (meta, view) = MetaState::new(Arc::clone(&storage));
                (State::Meta(Box::new(meta)), view)
            }
            GroupId::Shard(shard) => {
                let (shard, view) = ShardState::new(Arc::clone(&storage), shard);
                (State::Shard(Box::new(shard)), view)
            }
        };
        let (position, answers) = Default::default();
        let (unsupported, records) = (Arc::clone(&view.unsupported), Arc::clone(&view.records));
        let mut machine = Self { group, storage, position, state, answers, unsupported, records };
        machine.load()?;
        Ok((machine, view))
    }

    /// The error that makes openraft stop the group. Nothing of the failed entry is stored, so it is never skipped.
    fn stop(&self, error: Error) -> io::Error {
        if let Error::Unsupported { what } = &error {
            self.unsupported.get_or_init(|| what.clone());
        }
        io::Error::other(error)
    }

    /// Loads the stored state: at the start, and after a snapshot has replaced it.
    fn load(&mut self) -> Result<(), Error> {
        self.position = Position::load(&*self.storage, self.group)?;
        match &mut self.state {
            State::Meta(meta) => meta.load(),
            State::Shard(shard) => shard.load(),
        }
    }

    fn apply_proposal(&mut self, proposal: Bytes) -> Result<Response, Error> {
        let group = self.group;
        // The store has verified the entry's checksum, so the entry is not damaged.
        let unknown = |invalid| {
            Error::newer(format!("the log of {group} has an entry that cannot be read ({invalid})"))
        };
        match &mut self.state {
            // An index of the log serves as `ETag`, because no definition has had it.
            State::Meta(meta) => meta.apply(
                &record::decode_exact(proposal).map_err(unknown)?,
                Etag::new(self.position.last.map_or(0, |last| last.index())),
            ),
            State::Shard(shard) => {
                let bytes = proposal.len();
                let batch = record::decode_exact(proposal).map_err(unknown)?;
                if ShardState::reads_chunks(&batch) {
                    shard.commit(self.position.write(self.group))?;
                }
                shard.apply(batch, bytes)
            }
        }
    }

    /// Writes a batch of a segment. `false`: the stream has changed since the segment was made.
    pub(super) fn seal(&self, step: seal::Step) -> Result<bool, Error> {
        match &self.state {
            State::Meta(_) => Ok(false),
            State::Shard(shard) => shard.seal(step),
        }
    }

    fn unstored_writes(&self) -> usize {
        match &self.state {
            State::Meta(meta) => meta.unstored_writes(),
            State::Shard(shard) => shard.unstored_writes(),
        }
    }

    /// Stores the collected writes, then answers the callers.
    fn flush(&mut self) -> Result<(), Error> {
        let position = self.position.write(self.group);
        match &mut self.state {
            State::Meta(meta) => meta.commit(position)?,
            State::Shard(shard) => shard.commit(position)?,
        }
        for (responder, response) in self.answers.drain(..) {
            responder.send(response);
        }
        Ok(())
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.position.last,
            last_membership: self.position.membership.clone(),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Checkpoint;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.last, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: AsyncStream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            if Some(entry.log_id) <= self.position.last {
                continue;
            }
            let response = match entry.payload {
                EntryPayload::Blank => Response::None,
                EntryPayload::Normal(Proposal(bytes)) => {
                    self.apply_proposal(bytes).map_err(|error| self.stop(error))?
                }
                EntryPayload::Membership(membership) => {
                    self.position.membership =
                        StoredMembership::new(Some(entry.log_id), membership);
                    Response::None
                }
            };
            // Only after the entry is applied: a flush in between stores the position of the entry before it.
            self.position.last = Some(entry.log_id);
            self.answers.extend(responder.map(|responder| (responder, response)));
            if self.unstored_writes() >= WRITES_MAX {
                self.flush().map_err(io::Error::other)?;
            }
        }
        self.flush().map_err(io::Error::other)
    }

    async fn get_snapshot_builder(&mut self) -> Checkpoint {
        Checkpoint { meta: self.snapshot_meta() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let incoming =
            snapshot.receive(&*self.storage, self.group).await.map_err(io::Error::other)?;
        {
            let _replacing = self.records.write();
            incoming.install(self.group).map_err(io::Error::other)?;
        }
        self.load().map_err(|error| self.stop(error))?;
        if self.position.last != meta.last_log_id {
            let (given, found) = (meta.last_log_id, self.position.last);
            let what = format!("a snapshot of {given:?} was installed and is of {found:?}");
            return Err(io::Error::other(Error::Corrupt { what }));
        }
        Ok(())
    }

    /// A consistent view of the applied state, which the store reads while writes go on.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if self.position.last.is_none() {
            return Ok(None);
        }
        let export = self.storage.export(self.group, CHUNK_BYTES).map_err(io::Error::other)?;
        let data = SnapshotData::Outgoing(Outgoing { chunks: export.chunks });
        Ok(Some(Snapshot { meta: self.snapshot_meta(), snapshot: data }))
    }
}

/// Lets openraft purge the log. The state machine is always stored, so there is nothing to build: the data is read only when a
/// follower needs a snapshot.
#[derive(Debug)]
pub struct Checkpoint {
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for Checkpoint {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (_, chunks) = tokio::sync::mpsc::channel(1);
        let data = SnapshotData::Outgoing(Outgoing { chunks });
        Ok(Snapshot { meta: self.meta.clone(), snapshot: data })
    }
}
