//! Finds the entries of the journal that a restored hub lacks. The admin API carries them out, as it does requests.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::audit::Aspect;
use drover_core::definitions::{Content, Definition};
use drover_core::ids::ShardId;
use drover_core::meta::Meta;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::journal::Journal;
use super::part::{Numbers, Revocation, StoredParts, folder};
use super::reads::ReadRevocations;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::wire::record;

/// Shorter than the command line's deadline, so that a bucket that does not answer blocks no restore.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// The journal that the caller of a restore has sent to this node.
#[derive(Default)]
struct Received(Mutex<StoredParts>);

/// What a restored hub must do to catch up with the journal.
#[derive(Debug, Default)]
pub struct Replay {
    /// The steps of each shard, in order. The first shard has those of definitions.
    pub shards: Vec<Vec<Revocation>>,
    /// Why the steps may be incomplete.
    pub problem: Option<String>,
}

/// The last entry of each subject.
#[derive(Default)]
pub(crate) struct Latest(BTreeMap<(Aspect, String), Revocation>);

impl Latest {
    /// The entries of a shard from the number `from` on, and why some may be missing.
    fn of(parts: &StoredParts, folder: &str, from: u64) -> (Self, Option<String>) {
        let (mut latest, mut problem, mut firsts) = (Self::default(), None, Vec::new());
        for (name, content) in parts {
            let Some(numbers) = Numbers::of(name, folder) else { continue };
            firsts.push(numbers.first);
            match record::decode::<Vec<Revocation>>(content.clone()) {
                Ok(all) => latest.extend(all.into_iter().filter(|it| it.place.number >= from)),
                Err(_) if numbers.next <= from => {}
                Err(_) => {
                    problem = Some(format!("{name} is damaged, or the key file lacks its key"));
                }
            }
        }
        let is_pruned = firsts.into_iter().min().is_some_and(|first| first > from);
        (latest, problem.or(is_pruned.then(|| "it does not reach back to this backup".to_owned())))
    }

    fn extend(&mut self, entries: impl Iterator<Item = Revocation>) {
        for entry in entries {
            let subject = (entry.aspect, entry.target.clone());
            if self.0.get(&subject).is_none_or(|known| known.place.number < entry.place.number) {
                self.0.insert(subject, entry);
            }
        }
    }

    /// A definition of the backup as the journal knows it. `None`: it was deleted since.
    pub(crate) fn revise(&self, definition: Definition) -> Option<Definition> {
        let entry = self.0.get(&(Aspect::Definition(definition.kind), definition.name.clone()));
        let Some(entry) = entry.filter(|it| it.place.time > definition.changed) else {
            return Some(definition);
        };
        let content = Content::read(definition.kind, entry.document.clone()?).ok()?;
        Some(Definition { content, changed: entry.place.time, ..definition })
    }
}

impl Cluster {
    /// Keeps the journal for the restore that follows.
    pub fn receive_journal(&self, parts: StoredParts) {
        *self.shared.state::<Received>().0.lock() = parts;
    }

    /// Call it once, after the restore.
    pub fn take_received_journal(&self) -> StoredParts {
        std::mem::take(&mut *self.shared.state::<Received>().0.lock())
    }

    /// Policies work before any shard does, so a restore revises the definitions before it stores them.
    pub(crate) async fn received_definitions(&self, meta: &Meta) -> Latest {
        let received = self.shared.state::<Received>();
        // A backup by hand may be in another place than the journal.
        let has_none = received.0.lock().is_empty();
        if has_none
            && meta.ancestor.is_some()
            && let Ok(parts) = self.stored_journal().await
        {
            self.receive_journal(parts);
        }
        Latest::of(&received.0.lock(), &folder(meta, ShardId::FIRST), 0).0
    }

    /// Reads the journal from this node's place for backups.
    pub async fn stored_journal(&self) -> Result<StoredParts, String> {
        let journal = self.shared.state::<Journal>();
        let store = journal.store.get().ok_or("backup.url is not set")?;
        timeout(READ_TIMEOUT, store.read_all()).await.map_err(|_| "backup.url takes too long")?
    }

    /// Leaves out what the backup has, and each subject that this hub has changed later. So a repeated replay undoes nothing.
    pub async fn plan_replay(&self, parts: &StoredParts) -> Result<Replay, Error> {
        let (meta, mut replay) = (self.meta().ok_or(Error::NotInitialized)?, Replay::default());
        if meta.copy_of.is_some() && meta.ancestor.is_none() {
            replay.problem = Some("this hub was restored without it".to_owned());
            return Ok(replay);
        }
        let first = folder(&meta, ShardId::FIRST);
        if !parts.iter().any(|(name, _)| Numbers::of(name, &first).is_some()) {
            replay.problem = Some("the original hub has written none to this place".to_owned());
        }
        if parts.is_empty() {
            return Ok(replay);
        }
        let mut watched = self.watch_meta();
        while self.check_restored().is_err() && watched.changed().await.is_ok() {}
        self.relay_audit().await?;
        for shard in meta.shard_count.shards() {
            let lacking = self.read(shard, ReadRevocations::From(u64::MAX)).await?.lacking;
            let (mut latest, problem) = Latest::of(parts, &folder(&meta, shard), lacking);
            replay.problem = replay.problem.or(problem);
            let mut from = Some(lacking);
            while let Some(number) = from {
                let page = self.read(shard, ReadRevocations::WithCreations(number)).await?;
                from = (!page.is_last).then_some(page.next);
                for own in page.found {
                    let subject = (own.aspect, own.target);
                    if latest.0.get(&subject).is_some_and(|it| it.place.time <= own.place.time) {
                        latest.0.remove(&subject);
                    }
                }
            }
            let mut steps: Vec<_> = latest.0.into_values().collect();
            // Definitions keep their order, because they refer to each other. A new administrator precedes the removal of the last.
            steps.sort_by_key(|it| {
                let of_device = Some(it.aspect).filter(|it| !matches!(it, Aspect::Definition(_)));
                (of_device, it.document.is_none(), it.place.number)
            });
            replay.shards.push(steps);
        }
        Ok(replay)
    }
}
