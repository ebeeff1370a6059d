//! The site's streams are its queue. This reads them from the centre's positions on.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_cluster::features::sites::uplink_reader;
use drover_cluster::hub::streams::ReadLimits;
use drover_cluster::{Cluster, Error};
use drover_core::gaps::Gap;
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::Sources;
use drover_core::restore::Jumps;
use drover_core::shard_operations::{Log, SeekCursor};
use drover_core::sites::{CONSUMER_GROUP, Position, Progress};
use tokio::time::Instant;

use super::entries::Entries;
use crate::frames::Place;
use crate::unless_refused;

/// A shard gives this many items before the next has its turn. Shorter turns would load each sealed file many times.
const TURN_ITEMS: u64 = 100_000;
/// A batch passes at most this many items, also if none of them is for the centre.
const BATCH_ITEMS_MAX: u64 = 20_000;
/// How often the consumer group follows the centre. It only tells retention what to keep.
const SAVE_PERIOD: Duration = Duration::from_mins(1);

struct Shard {
    id: ShardId,
    position: Position,
    /// The centre lacks that position.
    has_moved: bool,
    /// That of the consumer group.
    saved: Option<Offset>,
    end: Offset,
    jumps: Jumps,
    /// All items until this time are before the position.
    complete: LogTime,
}

pub(super) struct Backlog {
    /// With the uplink's scope.
    cluster: Cluster,
    shards: Vec<Shard>,
    /// Whose turn it is, and how many items it has given.
    turn: (usize, u64),
    /// The ends are from this time on.
    polled: LogTime,
    missed: u64,
    saved: Option<Instant>,
}

fn limits(messages_max: usize) -> ReadLimits {
    ReadLimits {
        messages_max: messages_max as u32,
        bytes_max: 1 << 20,
        wait_ms: 0,
        sources: Sources::ALL,
    }
}

impl Backlog {
    pub(super) async fn open(
        cluster: Cluster,
        places: &[Place],
        complete: LogTime,
    ) -> Result<Self, Error> {
        let known: BTreeMap<_, _> = places.iter().map(|it| it.read()).collect();
        let (polled, mut shards) = (cluster.now(), Vec::new());
        for id in cluster.meta().ok_or(Error::NotInitialized)?.shard_count.shards() {
            let state = cluster.stream_state(id).await?;
            let saved = state.cursor(CONSUMER_GROUP);
            // What retention has deleted before the first login is no gap.
            let next = saved.unwrap_or(state.first).min(state.first);
            let position = known
                .get(&id.number())
                .copied()
                .unwrap_or(Position { next, ..Position::default() });
            shards.push(Shard {
                id,
                position,
                has_moved: false,
                saved,
                end: state.next,
                jumps: state.jumps,
                complete,
            });
        }
        let missed = cluster.uplink_gap().await?;
        Ok(Self { cluster, shards, turn: (0, 0), polled, missed, saved: None })
    }

    /// Where to continue in each stream that lacks items which the centre has had, because this hub has gone back in time.
    pub(super) async fn rewind(&mut self) -> Result<Vec<Place>, Error> {
        let (whole, mut places) = (self.cluster.unscoped(), Vec::new());
        for Shard { id, position: Position { next, at, .. }, end, jumps, .. } in &self.shards {
            let Some(last) = next.get().checked_sub(1).map(Offset::new) else { continue };
            let mut is_lost = next > end || jumps.skipped(last..next.next()) == 2;
            if !is_lost && *at != LogTime::default() {
                let page = whole.read_stream(*id, last, limits(1)).await?;
                is_lost = page.messages.iter().any(|it| it.offset == last && it.at != *at);
            }
            if is_lost {
                let found = whole.offset_at(*id, *at).await?.min(*end);
                places
                    .push(Place::of(id.number(), Position { next: found, ..Position::default() }));
            }
        }
        Ok(places)
    }

    /// `ends`: those of all streams, read after `polled`.
    pub(super) fn extend_to(&mut self, ends: impl Iterator<Item = Offset>, polled: LogTime) {
        self.shards.iter_mut().zip(ends).for_each(|(shard, end)| shard.end = end);
        self.polled = polled;
    }

    pub(super) async fn fill(&mut self, entries: &mut Entries) -> Result<(), Error> {
        let (mut passed, mut turns) = (0, 0);
        while turns < self.shards.len() && passed < BATCH_ITEMS_MAX && !entries.is_full() {
            let (place, given) = self.turn;
            if self.shards[place].position.next >= self.shards[place].end || given >= TURN_ITEMS {
                (self.turn, turns) = (((place + 1) % self.shards.len(), 0), turns + 1);
                continue;
            }
            let count = Box::pin(self.read_page(place, entries)).await?.max(1);
            (self.turn.1, passed) = (given + count, passed + count);
        }
        Ok(())
    }

    /// Returns the number of its items.
    async fn read_page(&mut self, place: usize, entries: &mut Entries) -> Result<u64, Error> {
        let shard = &mut self.shards[place];
        let from = shard.position;
        let mut page = self
            .cluster
            .unscoped()
            .read_stream(shard.id, from.next, limits(entries.room_for_items()))
            .await?;
        if let Some(gap) = Gap::in_page(&page, from.next, Sources::SAMPLES, uplink_reader) {
            self.cluster.record_gap(shard.id, gap).await?;
            self.missed = self.cluster.uplink_gap().await?;
        }
        let times: BTreeMap<_, _> =
            page.messages.iter().map(|it| (it.offset.next(), it.at)).collect();
        self.cluster.retain_covered(&mut page.messages).await?;
        let (mut next, mut taken) = (page.next, 0);
        for item in &page.messages {
            let skip = if item.offset == from.next { from.taken } else { 0 };
            if let Some(part) = entries.add(&self.cluster, item, skip).await? {
                (next, taken) = (item.offset, part);
                break;
            }
        }
        let at =
            if next == from.next { from.at } else { times.get(&next).copied().unwrap_or_default() };
        shard.position = Position { next, at, taken };
        (shard.has_moved, shard.complete) = (true, shard.complete.max(at.minus_ms(1)));
        Ok(times.len() as u64)
    }

    pub(super) fn progress(&mut self) -> Progress {
        let mut waiting = 0;
        for shard in &mut self.shards {
            if shard.position.next >= shard.end {
                shard.complete = self.polled;
            } else {
                waiting += shard.jumps.count(shard.position.next..shard.end);
            }
        }
        let complete = self.shards.iter().map(|it| it.complete).min().unwrap_or_default();
        Progress { complete, waiting, missed: self.missed, clock_ms: 0 }
    }

    pub(super) fn positions(&self) -> Vec<Offset> {
        self.shards.iter().map(|it| it.position.next).collect()
    }

    pub(super) fn has_moved(&self) -> bool {
        self.shards.iter().any(|it| it.has_moved)
    }

    pub(super) fn take_moved(&mut self) -> Vec<Place> {
        let take = |it: &mut Shard| {
            std::mem::take(&mut it.has_moved).then(|| Place::of(it.id.number(), it.position))
        };
        self.shards.iter_mut().filter_map(take).collect()
    }

    /// The centre has stored all up to the present positions.
    pub(super) async fn confirm(&mut self) -> Result<(), Error> {
        if self.saved.is_some_and(|it| it.elapsed() < SAVE_PERIOD) {
            return Ok(());
        }
        self.saved = Some(Instant::now());
        let whole = self.cluster.unscoped();
        let behind = self.shards.iter_mut().filter(|it| it.saved != Some(it.position.next));
        let seeks = behind.map(|shard| {
            shard.saved = Some(shard.position.next);
            let seek = SeekCursor {
                log: Log::Messages,
                group: CONSUMER_GROUP.to_owned(),
                next: shard.position.next,
            };
            whole.ask_shard(shard.id, seek)
        });
        let answers = futures::future::join_all(seeks.collect::<Vec<_>>()).await;
        answers.into_iter().try_for_each(|it| unless_refused(it).map(drop))
    }
}
