//! Backup and restore: reads all records of a running cluster, and fills a new cluster with them.
//!
//! The leader of each group copies it at a slightly different time. Everything that was acknowledged before the backup began is
//! included; what was acknowledged meanwhile may be. A restore makes a new cluster with its own id, nodes and placement. It
//! serves nobody until every shard is filled, so an interrupted restore harms nothing and can be begun again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::definitions::Definition;
use drover_core::firmware::Artifact;
use drover_core::ids::{GroupId, ShardId};
use drover_core::meta::{Meta, MetaChange, MetaRefusal};
use drover_core::restore::{EARLIEST, Stage};
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use super::check::restorable_meta;
use crate::error::Error;
use crate::features::members::initial;
use crate::features::members::initial::Restoration;
use crate::hub::cluster::Cluster;
pub use crate::raft::copy::Copy;
use crate::reads;
use crate::reads::streams::GetStreamState;
use crate::shard::router::Target;
use crate::storage;
use crate::storage::keys;
use crate::storage::migration::migrate_chunks;
pub use crate::storage::{Chunk, Table};
use crate::wire::record;

/// Pause before another node is tried as the leader of a group.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a restored group may take to elect its first leader and to bring its records to a majority.
const LEADER_TIMEOUT: Duration = Duration::from_mins(5);

/// Records of a group, in the order in which they were copied. An error says why they end too early.
pub type Records = BoxStream<'static, Result<Chunk, String>>;

impl Cluster {
    /// Copies the records of a group. Includes everything that was acknowledged before the call. The copy says which shards the
    /// group held, so a backup needs no lock against splits.
    pub async fn copy_group(&self, group: GroupId) -> Result<Copy, Error> {
        if self.meta().is_none() {
            return Err(Error::NotInitialized);
        }
        self.check_restored()?;
        self.record_secret_read("backup", "*");
        // A restore takes the audit log from the shards alone, and sends the records of the meta group in one request.
        if [GroupId::Meta, GroupId::Shard(ShardId::FIRST)].contains(&group) {
            self.settle_audit_for_backup().await?;
        }
        let deadline = self.deadline();
        for attempt in 0.. {
            let leader = match self.shared.router.target_of(group, attempt) {
                Target::Here => Some(self.shared.config.node),
                Target::Node(node) => Some(node),
                Target::Unknown => None,
            };
            if let Some(leader) = leader {
                let copy = self.shared.groups.copy(leader, group);
                match timeout_at(deadline, copy).await {
                    Ok(Ok(copy)) => return Ok(copy),
                    Ok(Err(error)) => debug!(%group, %leader, %error, "a group is not copied yet"),
                    Err(_) => break,
                }
            }
            if Instant::now() + PAUSE >= deadline {
                break;
            }
            sleep(PAUSE).await;
        }
        match (group, self.meta()) {
            (GroupId::Shard(shard), Some(meta)) if is_inside_group(&meta, shard) => {
                let problem = format!(
                    "no group begins at shard {shard}: make backups with the build that the cluster runs"
                );
                Err(Error::Invalid { field: "shard".to_owned(), problem })
            }
            _ => Err(Error::NoLeader { group }),
        }
    }

    /// Waits for leaders, as the copy does. A full disk takes no records, and must not prevent a backup.
    async fn settle_audit_for_backup(&self) -> Result<(), Error> {
        let deadline = self.deadline();
        loop {
            match self.settle_audit().await {
                Err(Error::NoLeader { .. }) if Instant::now() + PAUSE < deadline => {}
                Err(Error::DiskFull { .. }) => return Ok(()),
                settled => return settled,
            }
            sleep(PAUSE).await;
        }
    }

    /// Makes a cluster that waits for the records of its shards. Refused if there is a cluster already, unless it waits for the
    /// records of the same backup: then that restore goes on.
    pub async fn begin_restore(&self, restoration: Restoration) -> Result<Arc<Meta>, Error> {
        let backed_up =
            meta_of(&restoration.meta).map_err(|error| not_restored(GroupId::Meta, error))?;
        let members = self.with_zones(restoration.members);
        let restoration = Restoration { members, ..restoration };
        if let Some(meta) = self.meta() {
            check_same(&meta, &restoration)?;
            self.restore_definitions(&meta, &restoration.meta).await?;
            return Ok(meta);
        }
        let records = restoration.meta.clone();
        let meta = {
            let mut random = self.shared.random.lock();
            initial::restored(restoration, backed_up, &mut *random)?
        };
        let meta = self.found(meta, Vec::new()).await?;
        self.restore_definitions(&meta, &records).await?;
        Ok(meta)
    }

    /// They keep their etags and times, by which the shards know their cursors, alarms and sessions.
    async fn restore_definitions(&self, meta: &Meta, chunks: &[Chunk]) -> Result<(), Error> {
        let (of_definitions, journal) =
            (keys::definitions(), self.received_definitions(meta).await);
        let records = chunks.iter().flat_map(|chunk| &chunk.records);
        for (_, value) in records.filter(|(key, _)| of_definitions.contains(key)) {
            let definition = record::decode::<Definition>(value.clone());
            let definition = definition.map_err(|error| not_restored(GroupId::Meta, error))?;
            let Some(definition) = journal.revise(definition) else { continue };
            if self.definition(definition.kind, &definition.name).is_err() {
                self.propose_definition(MetaChange::RestoreDefinition(Box::new(definition)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Brings the records of the group that begins at `shard` to its first replica. Success: they are durable there, and the other
    /// replicas copy them. A group that has its records already keeps them.
    pub async fn restore_shard(&self, shard: ShardId, records: Records) -> Result<(), Error> {
        let meta = self.restoring()?;
        let records =
            migrate_chunks(records.map_err(|what| storage::Error::Corrupt { what })).boxed();
        let restored = self.shared.groups.found(shard, &meta, records).await;
        restored.map_err(|error| not_restored(GroupId::Shard(shard), error))
    }

    /// Lets the cluster serve. Success: the restored data is durable on a majority of every shard's replicas. An error names the
    /// shard that is missing.
    pub async fn end_restore(&self) -> Result<(), Error> {
        let meta = self.restoring()?;
        for shard in meta.shard_count.shards() {
            self.until_led(shard).await?;
        }
        if self.now() <= EARLIEST {
            return Err(not_restored(GroupId::Meta, "the clock is before 2025: set it first"));
        }
        self.change_meta(MetaChange::EndRestore).await?;
        self.until_stage(Stage::Paused).await;
        Ok(())
    }

    /// Whether commands, jobs and campaigns wait for a person, after a restore or a recovery.
    pub fn is_paused(&self) -> bool {
        self.meta().is_some_and(|meta| meta.restoring.is_some() || meta.paused_restore().is_some())
    }

    /// Waits for a stage of the restore, but not so long that the request times out. The cluster gets there by itself.
    pub(crate) async fn until_stage(&self, stage: Stage) {
        let (mut meta, wait) = (self.watch_meta(), self.shared.config.limits.deadline / 2);
        let stage_of = |meta: &Option<Arc<Meta>>| Some(meta.as_ref()?.restore?.stage);
        timeout_at(Instant::now() + wait, meta.wait_for(|it| stage_of(it) >= Some(stage)))
            .await
            .ok();
    }

    /// A leader serves once a majority has its first entry, and with it everything before. Until then, requests fail as if the
    /// leader were out of reach.
    async fn until_led(&self, shard: ShardId) -> Result<(), Error> {
        let given_up = Instant::now() + LEADER_TIMEOUT;
        loop {
            match reads::route(&self.shared, shard, &GetStreamState, self.deadline()).await {
                Err(Error::NoLeader { .. }) if Instant::now() < given_up => sleep(PAUSE).await,
                asked => return asked.map(drop),
            }
        }
    }

    /// The meta state, if the cluster is being restored.
    pub fn restoring(&self) -> Result<Arc<Meta>, Error> {
        let meta = self.meta().ok_or(Error::NotInitialized)?;
        if meta.restoring.is_some() {
            return Ok(meta);
        }
        let cluster_id = meta.cluster_id.clone();
        Err(MetaRefusal::AlreadyInitialized { cluster_id }.into())
    }
}

/// The artifacts that these records of the meta group name.
pub fn artifacts_in(chunk: &Chunk) -> Vec<Artifact> {
    let of_definitions = keys::definitions();
    let records = chunk.records.iter().filter(|(key, _)| of_definitions.contains(key));
    // A restore refuses a definition that cannot be decoded.
    let definitions = records.filter_map(|(_, value)| record::decode(value.clone()).ok());
    let artifacts = |definition: Definition| {
        Some(definition.firmware()?.artifacts().cloned().collect::<Vec<_>>())
    };
    definitions.filter_map(artifacts).flatten().collect()
}

fn is_inside_group(meta: &Meta, shard: ShardId) -> bool {
    let first = meta.group_of(shard);
    first != shard && meta.splitting(first) != Some(shard)
}

/// An interrupted restore must go on with the same nodes and replicas: others would be ignored silently.
fn check_same(begun: &Meta, restoration: &Restoration) -> Result<(), Error> {
    if begun.restoring.as_ref() != Some(&restoration.backup) {
        let cluster_id = begun.cluster_id.clone();
        return Err(MetaRefusal::AlreadyInitialized { cluster_id }.into());
    }
    let members: BTreeMap<_, _> = restoration.members.iter().cloned().collect();
    let factor = restoration.replication_factor.unwrap_or(begun.replication_factor);
    let has_same_journal = restoration.without_revocations == begun.ancestor.is_none();
    if members == begun.members && factor == begun.replication_factor && has_same_journal {
        return Ok(());
    }
    let problem = "the interrupted restore began with other nodes, addresses or options: give the same ones again, \
                   or start over with empty data folders on all of its nodes";
    Err(Error::Invalid { field: "members".to_owned(), problem: problem.to_owned() })
}

fn meta_of(chunks: &[Chunk]) -> Result<Meta, String> {
    let key = keys::meta();
    let mut records = chunks.iter().flat_map(|chunk| &chunk.records);
    let (_, value) = records.find(|(found, _)| *found == key).ok_or("no meta state found")?;
    restorable_meta(value.clone())
}

fn not_restored(group: GroupId, problem: impl ToString) -> Error {
    Error::NotRestored { group, problem: problem.to_string() }
}
