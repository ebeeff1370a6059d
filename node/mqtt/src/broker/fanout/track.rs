//! A subscriber's position in one shard, and the order of what it gets from there.
//!
//! A gap comes first, from the store, and then the inbox. The retained messages of a new filter are sent exactly at the place
//! where the filter began. So nothing is missing, and no old value follows a new one.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use drover_cluster::wire::subscription::{Replay, StreamPosition};
use drover_core::ids::ShardId;

use super::feed::Feed;
use super::inbox::{Inbox, Popped};
use super::item::Item;

#[derive(Debug)]
pub(super) struct Track {
    pub(super) feed: Arc<Feed>,
    /// The end of the stream when the session was resumed. Earlier messages are not delivered at QoS 0.
    pub(super) resumed: StreamPosition,
    /// `None` while the subscriber keeps up.
    backlog: Option<Box<Backlog>>,
}

#[derive(Debug, Default)]
struct Backlog {
    /// Read from the store. They come before the gap.
    page: VecDeque<Arc<Item>>,
    gap: Range<StreamPosition>,
    /// In the order of their places.
    replays: VecDeque<Replaying>,
}

#[derive(Debug)]
struct Replaying {
    filter: Arc<str>,
    replay: Replay,
    page: Retained,
}

/// Retained messages in the order of their topics.
#[derive(Debug, Default)]
pub(super) struct Retained {
    pub(super) items: VecDeque<Arc<Item>>,
    /// The topic after which the next page begins. `None`: at the first one.
    pub(super) after: Option<String>,
    pub(super) is_last: bool,
    /// A restored hub holds the message after these.
    pub(super) is_held: bool,
}

#[derive(Debug)]
pub(super) enum Step {
    Item(Arc<Item>),
    /// A retained message for this filter. `None` follows the last one.
    Retained(Arc<str>, Option<Arc<Item>>),
    Needs(Need),
    Idle,
}

/// Why a track cannot continue.
#[derive(Debug)]
pub(super) enum Need {
    Gap(Range<StreamPosition>),
    Retained {
        filter: Arc<str>,
        after: Option<String>,
    },
    /// The feed has to reach the place of a replay.
    Feed(StreamPosition),
}

impl Track {
    pub(super) fn new(feed: Arc<Feed>, resumed: StreamPosition) -> Self {
        Self { feed, resumed, backlog: None }
    }

    pub(super) fn shard(&self) -> ShardId {
        self.feed.shard()
    }

    /// The place before which the subscriber has taken everything.
    pub(super) fn position(&self, inbox: &Inbox) -> StreamPosition {
        let behind = self.backlog.as_ref().and_then(|it| {
            it.page.front().map(|item| item.place).or((!it.gap.is_empty()).then_some(it.gap.start))
        });
        behind.unwrap_or_else(|| inbox.position(self.shard(), self.feed.position()))
    }

    pub(super) fn step(&mut self, inbox: &Inbox) -> Step {
        let replay = self.backlog.as_ref().and_then(|it| it.replays.front()).map(|it| it.replay.at);
        let is_at_replay = replay.is_some_and(|at| self.position(inbox) >= at);
        if let Some(backlog) = &mut self.backlog {
            if is_at_replay {
                return backlog.replay();
            }
            if let Some(item) = backlog.page.pop_front() {
                return Step::Item(item);
            }
            if !backlog.gap.is_empty() {
                return Step::Needs(Need::Gap(backlog.gap.clone()));
            }
            self.backlog.take_if(|backlog| backlog.replays.is_empty());
        }
        match inbox.pop(self.shard(), replay.unwrap_or(StreamPosition::END)) {
            Popped::Item(item) => Step::Item(item),
            Popped::Empty => replay.map_or(Step::Idle, |at| Step::Needs(Need::Feed(at))),
            Popped::Detached => {
                self.backlog.get_or_insert_default().gap = self.feed.attach(inbox);
                self.step(inbox)
            }
        }
    }

    /// Takes the answer to [`Need::Gap`]: the items before `next`.
    pub(super) fn fill_gap(&mut self, items: Vec<Arc<Item>>, next: StreamPosition) {
        let backlog = self.backlog.get_or_insert_default();
        backlog.page.extend(items.into_iter().filter(|item| backlog.gap.contains(&item.place)));
        backlog.gap.start = backlog.gap.start.max(next);
    }

    /// Takes the answer to [`Need::Retained`].
    pub(super) fn fill_replay(&mut self, page: Retained) {
        if let Some(first) = self.backlog.as_mut().and_then(|it| it.replays.front_mut()) {
            first.page = page;
        }
    }

    pub(super) fn add_replay(&mut self, filter: Arc<str>, replay: Replay, page: Retained) {
        let replays = &mut self.backlog.get_or_insert_default().replays;
        let index = replays.partition_point(|it| it.replay.at <= replay.at);
        replays.insert(index, Replaying { filter, replay, page });
    }

    pub(super) fn remove_replay(&mut self, filter: &str) {
        if let Some(backlog) = &mut self.backlog {
            backlog.replays.retain(|it| &*it.filter != filter);
        }
    }

    /// The unfinished replays, with their filters.
    pub(super) fn replays(&self) -> impl Iterator<Item = (&str, &Replay)> {
        self.backlog.iter().flat_map(|it| &it.replays).map(|it| (&*it.filter, &it.replay))
    }
}

impl Backlog {
    fn replay(&mut self) -> Step {
        let Some(Replaying { filter, replay, page }) = self.replays.front_mut() else {
            return Step::Idle;
        };
        let filter = Arc::clone(filter);
        // A newer message is still to come from the stream.
        let mut items = std::iter::from_fn(|| page.items.pop_front());
        if let Some(item) = items.find(|item| item.place < replay.at) {
            replay.after = Some(item.publication.topic.clone());
            return Step::Retained(filter, Some(item));
        }
        if !page.is_last {
            return Step::Needs(Need::Retained { filter, after: page.after.clone() });
        }
        self.replays.pop_front();
        Step::Retained(filter, None)
    }
}
