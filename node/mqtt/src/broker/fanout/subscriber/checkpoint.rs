//! When a persistent session saves its filters, positions and open deliveries.
//!
//! | QoS | a checkpoint is committed | after a crash |
//! |---|---|---|
//! | 1 | a second after a change, and at the end of the connection | the last second may repeat |
//! | 1, few deliveries to a back end | ten seconds after a change, and at the end | those seconds may repeat |
//! | 2 | before PUBLISH and before PUBREL, for many at once | nothing repeats |

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::Error;
use drover_cluster::hub::session::Session;
use drover_cluster::wire::record;
use drover_cluster::wire::subscription::{CHECKPOINT, Checkpoint, FILTER, SavedFilter};
use futures::FutureExt as _;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::{Delivery, Output, Subscriber};
use crate::broker::fanout::item::weight;
use crate::broker::fanout::retry::patiently;

const AFTER_CHANGE: Duration = Duration::from_secs(1);
/// A checkpoint costs a log entry. So a back end with fewer changes waits longer. A message makes two: delivery and acknowledgement.
const MANY_CHANGES: u8 = 200;
const AFTER_FEW_CHANGES: Duration = Duration::from_secs(10);
/// A back end without deliveries saves its positions this often, so that it has little to scan when it resumes.
const WHEN_IDLE: Duration = Duration::from_mins(1);
/// How long the end of a connection waits for its last checkpoint.
const CLOSE_MAX: Duration = Duration::from_secs(5);
/// With this much waiting for a checkpoint, no further message is taken.
const HELD_BYTES_MAX: usize = 1 << 20;
const FILTERS_MAX: usize = 64;
/// Limits of one commit.
const ENTRIES_MAX: usize = 256;
const BYTES_MAX: usize = 512 * 1024;

type Entries = Vec<(Box<str>, Option<Bytes>)>;

#[derive(Debug)]
pub(super) struct Saver {
    /// The encoding of the last checkpoint.
    saved: Bytes,
    /// The filters whose entries are out of date.
    filters: BTreeSet<Arc<str>>,
    /// The weight of the changes since the last checkpoint.
    changes: u8,
    /// An output waits for the next checkpoint.
    is_urgent: bool,
    timer: Option<Pin<Box<Sleep>>>,
    commit: Option<AbortOnDropHandle<Result<(), Error>>>,
    /// How many checkpoints were begun. All but a running one are committed.
    begun: u64,
    held_bytes: usize,
}

impl Saver {
    pub(super) fn new(saved: &Checkpoint) -> Self {
        Self {
            saved: record::encode(saved),
            filters: BTreeSet::new(),
            changes: 0,
            is_urgent: false,
            timer: None,
            commit: None,
            begun: 0,
            held_bytes: 0,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.held_bytes >= HELD_BYTES_MAX || self.filters.len() >= FILTERS_MAX
    }

    fn note(&mut self, weight: u8) {
        let before = self.changes;
        self.changes = before.saturating_add(weight);
        if before < MANY_CHANGES && self.changes >= MANY_CHANGES {
            self.timer = Some(Box::pin(sleep(AFTER_CHANGE)));
        } else if before == 0 {
            self.timer = Some(Box::pin(sleep(AFTER_FEW_CHANGES)));
        }
    }

    fn committed(&self) -> u64 {
        self.begun - u64::from(self.commit.is_some())
    }
}

impl Subscriber {
    /// Saves the last checkpoint, and leaves the groups. Call it before the session ends.
    pub async fn close(mut self) {
        let groups = self.groups.take();
        let leave = async {
            if let Some(groups) = groups {
                groups.close().await;
            }
        };
        let closed = timeout(CLOSE_MAX, futures::future::join(self.save_now(), leave)).await;
        if let Err(error) = closed.map_or(Err(Error::Timeout), |(saved, ())| saved) {
            debug!(device = %self.session.device(), %error, "the last checkpoint of a session was not saved");
        }
    }

    /// Asks for a checkpoint soon.
    pub(super) fn note_change(&mut self) {
        if let Some(saver) = &mut self.saver {
            saver.note(MANY_CHANGES);
        }
    }

    /// The same, if a filter or its replay has changed.
    pub(super) fn note_filter(&mut self, text: &Arc<str>) {
        if let Some(saver) = &mut self.saver {
            saver.filters.insert(Arc::clone(text));
        }
        self.note_change();
    }

    /// A delivery has begun or ended. Devices often take over their own connections, which repeats unsaved deliveries.
    pub(super) fn note_delivery(&mut self) {
        if let Some(saver) = &mut self.saver {
            saver.note(if self.rights.is_device() { MANY_CHANGES } else { 1 });
        }
    }

    /// Asks for a checkpoint at once, and returns its number.
    pub(super) fn next_checkpoint(&mut self) -> u64 {
        self.saver.as_mut().map_or(0, |saver| {
            saver.is_urgent = true;
            saver.begun + 1
        })
    }

    /// Keeps a delivery at QoS 2 until it is in a checkpoint, and later ones behind it. Returns one that may be sent at once.
    pub(super) fn hold(&mut self, delivery: Delivery) -> Option<Output> {
        let checkpoint =
            if delivery.qos == 2 && !delivery.dup { self.next_checkpoint() } else { 0 };
        match &mut self.saver {
            Some(saver) if checkpoint > 0 || !self.held.is_empty() => {
                saver.held_bytes += weight(&delivery.publication);
                self.held.push_back((checkpoint, Output::Publish(delivery)));
                None
            }
            Some(_) | None => Some(Output::Publish(delivery)),
        }
    }

    pub(super) fn pop_held(&mut self) -> Option<Output> {
        let committed = self.saver.as_ref().map_or(0, |saver| saver.committed());
        let (_, output) = self.held.pop_front_if(|(checkpoint, _)| *checkpoint <= committed)?;
        if let (Output::Publish(delivery), Some(saver)) = (&output, &mut self.saver) {
            saver.held_bytes -= weight(&delivery.publication);
        }
        if self.held.is_empty() {
            self.held.shrink_to_fit();
        }
        Some(output)
    }

    /// Finishes a running checkpoint, and begins one whose time has come.
    pub(super) fn poll_checkpoint(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        while let Some(saver) = &mut self.saver {
            if let Some(commit) = &mut saver.commit {
                let Poll::Ready(done) = commit.poll_unpin(context) else { break };
                saver.commit = None;
                let done = done.unwrap_or(Err(Error::Stopping));
                if done.is_err() {
                    self.forsake();
                    return done;
                }
            }
            if saver.timer.as_mut().is_none_or(|timer| timer.poll_unpin(context).is_pending()) {
                break;
            }
            self.save();
        }
        Ok(())
    }

    /// After a failed checkpoint, what has waited for it must not be sent.
    fn forsake(&mut self) {
        self.saver = None;
        self.held.clear();
    }

    /// Begins a checkpoint if something waits for one. Returns whether it has.
    pub(super) fn save_if_urgent(&mut self) -> bool {
        let is_due =
            |it: &Saver| it.commit.is_none() && (it.is_urgent || it.filters.len() >= FILTERS_MAX);
        let is_due = self.saver.as_deref().is_some_and(is_due);
        if is_due {
            self.save();
        }
        is_due
    }

    /// Commits everything that has changed.
    pub(super) async fn save_now(&mut self) -> Result<(), Error> {
        self.until_committed().await?;
        self.next_checkpoint();
        self.save();
        self.until_committed().await
    }

    async fn until_committed(&mut self) -> Result<(), Error> {
        let Some(commit) = self.saver.as_mut().and_then(|it| it.commit.take()) else {
            return Ok(());
        };
        commit.await.unwrap_or(Err(Error::Stopping)).inspect_err(|_| self.forsake())
    }

    /// Begins a checkpoint. None may be running.
    fn save(&mut self) {
        let Some(mut saver) = self.saver.take() else { return };
        let mut entries = self.filter_entries(&std::mem::take(&mut saver.filters));
        let has_qos = self.filters.has_qos();
        let tracks = self.tracks.iter().filter(|_| has_qos);
        let positions = tracks.map(|track| (track.shard(), track.position(&self.inbox))).collect();
        let mut open = self.window.saved();
        open.extend(self.resends.iter().flat_map(|resends| resends.due.iter().cloned()));
        let checkpoint = Checkpoint { positions, open };
        let former = std::mem::replace(&mut saver.saved, record::encode(&checkpoint));
        if former != saver.saved || !entries.is_empty() {
            let (session, saved) = (Arc::clone(&self.session), saver.saved.clone());
            let task = if entries.is_empty() && !saver.is_urgent {
                tokio::spawn(commit_lazily(session, saved))
            } else {
                entries.push((CHECKPOINT.into(), Some(saved)));
                tokio::spawn(commit(session, entries))
            };
            saver.commit = Some(AbortOnDropHandle::new(task));
        }
        (saver.begun, saver.changes, saver.is_urgent) = (saver.begun + 1, 0, false);
        saver.timer = (has_qos && !self.rights.is_device()).then(|| Box::pin(sleep(WHEN_IDLE)));
        self.saver = Some(saver);
    }

    fn filter_entries(&self, texts: &BTreeSet<Arc<str>>) -> Entries {
        let mut replays: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for track in &self.tracks {
            for (text, replay) in track.replays().filter(|(text, _)| texts.contains(*text)) {
                replays.entry(text).or_default().push((track.shard(), replay.clone()));
            }
        }
        let entry = |text: &Arc<str>| {
            let saved = self.filters.get(text).map(|filter| SavedFilter {
                options: filter.options,
                starts: filter.starts.to_vec(),
                replays: replays.remove(&**text).unwrap_or_default(),
                selection: (filter.options.qos > 0).then(|| filter.selection()),
            });
            (format!("{FILTER}{text}").into(), saved.as_ref().map(record::encode))
        };
        texts.iter().map(entry).collect()
    }
}

async fn commit_lazily(session: Arc<Session>, checkpoint: Bytes) -> Result<(), Error> {
    patiently(|| session.save_lazily(CHECKPOINT, checkpoint.clone())).await
}

/// Only a large SUBSCRIBE or UNSUBSCRIBE needs more than one commit.
async fn commit(session: Arc<Session>, mut entries: Entries) -> Result<(), Error> {
    while !entries.is_empty() {
        let mut bytes = 0;
        let fitting = entries.iter().take(ENTRIES_MAX).take_while(|(key, value)| {
            let fits = bytes < BYTES_MAX;
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            fits
        });
        let count = fitting.count();
        let part: Entries = entries.drain(..count).collect();
        patiently(|| session.save(part.clone())).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_changes_wait_longer_and_further_ones_do_not_postpone_the_checkpoint() {
        let mut saver = Saver::new(&Checkpoint::default());
        // The bounds in `cluster/src/tests/costs.rs` assume ten seconds.
        for (weight, wait) in [(1, Duration::from_secs(10)), (MANY_CHANGES, AFTER_CHANGE)] {
            let due = Instant::now() + wait;
            for _ in 0..3 {
                saver.note(weight);
                assert_eq!(saver.timer.as_ref().map(|timer| timer.deadline()), Some(due));
                advance(Duration::from_millis(100)).await;
            }
        }
    }
}
