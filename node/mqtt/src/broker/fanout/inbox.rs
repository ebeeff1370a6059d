//! The queue from the feeds to one subscriber, with a lane for each shard.
//!
//! A feed never waits. If the queue is full, the lane is detached at that place, and the subscriber later reads the gap from the
//! store. A subscriber with only QoS 0 misses the message instead.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use drover_cluster::wire::subscription::StreamPosition;
use drover_core::ids::ShardId;
use parking_lot::Mutex;

use super::item::Item;

/// The queue exceeds its limit by one message at most. All subscribers of a node share the messages.
const DEVICE_BYTES_MAX: usize = 1 << 20;
const BACK_END_BYTES_MAX: usize = 8 << 20;
/// An idle lane frees a larger buffer.
const IDLE_CAPACITY_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Inbox {
    state: Mutex<State>,
    /// The device types have changed, which may have moved the homes of topics.
    pub(super) has_new_types: AtomicBool,
}

#[derive(Debug)]
struct State {
    /// In the order of their shards.
    lanes: Vec<Lane>,
    bytes: usize,
    is_device: bool,
    has_qos: bool,
    /// Something has happened since the subscriber last tried to sleep.
    has_news: bool,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Lane {
    shard: ShardId,
    is_attached: bool,
    /// Items before this place are not added any more.
    next: StreamPosition,
    queue: VecDeque<Arc<Item>>,
}

/// What a feed has to do after a round of [`Inbox::push`].
#[derive(Debug, Default)]
pub(super) struct Pushed {
    pub(super) wakers: Vec<Waker>,
    pub(super) skipped: u64,
    pub(super) detached: u64,
}

#[derive(Debug)]
pub(super) enum Popped {
    Item(Arc<Item>),
    Empty,
    /// The lane is empty, and gets nothing until it is attached.
    Detached,
}

impl State {
    fn lane(&mut self, shard: ShardId) -> Option<&mut Lane> {
        let index = self.lanes.binary_search_by_key(&shard, |lane| lane.shard).ok()?;
        self.lanes.get_mut(index)
    }
}

impl Inbox {
    pub(super) fn new(is_device: bool) -> Self {
        let state = State {
            lanes: Vec::new(),
            bytes: 0,
            is_device,
            has_qos: false,
            has_news: false,
            waker: None,
        };
        Self { state: Mutex::new(state), has_new_types: AtomicBool::new(false) }
    }

    pub(super) fn set_has_qos(&self, has_qos: bool) {
        self.state.lock().has_qos = has_qos;
    }

    /// Adds a detached lane that continues at this place.
    pub(super) fn add_lane(&self, shard: ShardId, next: StreamPosition) {
        let lanes = &mut self.state.lock().lanes;
        lanes.reserve_exact(1);
        let lane = Lane { shard, is_attached: false, next, queue: VecDeque::new() };
        lanes.insert(lanes.partition_point(|lane| lane.shard < shard), lane);
    }

    pub(super) fn remove_lane(&self, shard: ShardId) {
        let mut state = self.state.lock();
        let freed: usize =
            state.lane(shard).map_or(0, |lane| lane.queue.iter().map(|it| it.bytes).sum());
        state.bytes -= freed;
        state.lanes.retain(|lane| lane.shard != shard);
    }

    /// Attaches an empty lane to a feed that is at `fed`. Returns the gap that the subscriber has to read first.
    pub(super) fn attach(&self, shard: ShardId, fed: StreamPosition) -> Range<StreamPosition> {
        let mut state = self.state.lock();
        let Some(lane) = state.lane(shard) else { return fed..fed };
        let gap = lane.next..lane.next.max(fed);
        (lane.is_attached, lane.next) = (true, gap.end);
        gap
    }

    /// Adds an item once, however many filters match it.
    pub(super) fn push(&self, shard: ShardId, item: &Arc<Item>, pushed: &mut Pushed) {
        let mut state = self.state.lock();
        let bytes_max = if state.is_device { DEVICE_BYTES_MAX } else { BACK_END_BYTES_MAX };
        let (is_full, has_qos) = (state.bytes >= bytes_max, state.has_qos);
        let lane = state.lane(shard).filter(|lane| lane.is_attached && lane.next <= item.place);
        let Some(lane) = lane else { return };
        lane.next = item.place.next();
        if !is_full {
            lane.queue.push_back(Arc::clone(item));
            state.bytes += item.bytes;
        } else if has_qos {
            (lane.is_attached, lane.next) = (false, item.place);
            pushed.detached += 1;
        } else {
            pushed.skipped += 1;
        }
        state.has_news = true;
        pushed.wakers.extend(state.waker.take());
    }

    /// Takes the next item of a shard, if it comes before a place.
    pub(super) fn pop(&self, shard: ShardId, before: StreamPosition) -> Popped {
        let mut state = self.state.lock();
        let Some(lane) = state.lane(shard) else { return Popped::Empty };
        if let Some(item) = lane.queue.pop_front_if(|item| item.place < before) {
            state.bytes -= item.bytes;
            return Popped::Item(item);
        }
        if lane.is_attached || !lane.queue.is_empty() { Popped::Empty } else { Popped::Detached }
    }

    /// The place before which the subscriber has taken everything. Read `fed`, the feed's position, before this call.
    pub(super) fn position(&self, shard: ShardId, fed: StreamPosition) -> StreamPosition {
        let mut state = self.state.lock();
        let Some(lane) = state.lane(shard) else { return fed };
        let end = if lane.is_attached { lane.next.max(fed) } else { lane.next };
        lane.queue.front().map_or(end, |item| item.place)
    }

    /// Makes the subscriber look for work.
    pub(super) fn wake(&self) {
        let mut state = self.state.lock();
        state.has_news = true;
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn note_new_types(&self) {
        self.has_new_types.store(true, Ordering::Relaxed);
        self.wake();
    }

    /// Registers the subscriber's task. Returns `false` if it has to look again first.
    pub(super) fn sleep(&self, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.has_news) {
            return false;
        }
        state.waker = Some(waker.clone());
        for lane in &mut state.lanes {
            if lane.queue.is_empty() && lane.queue.capacity() > IDLE_CAPACITY_MAX {
                lane.queue = VecDeque::new();
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use drover_core::ids::Offset;

    use super::*;
    use crate::broker::fanout::item::tests::item;

    const SHARD: ShardId = ShardId::FIRST;
    const COUNT: u64 = 10_000;

    /// Pushes each of many items twice. Returns how many the subscriber then finds.
    fn flooded(has_qos: bool) -> (Inbox, Pushed, u64) {
        let (inbox, mut pushed) = (Inbox::new(true), Pushed::default());
        inbox.set_has_qos(has_qos);
        inbox.add_lane(SHARD, StreamPosition::default());
        inbox.attach(SHARD, StreamPosition::default());
        assert!(inbox.sleep(Waker::noop()));
        (0..2 * COUNT).for_each(|number| inbox.push(SHARD, &item(number / 2, "a"), &mut pushed));
        let mut taken = 0;
        while let Popped::Item(item) = inbox.pop(SHARD, StreamPosition::END) {
            assert_eq!(item.place.offset().get(), taken);
            taken += 1;
        }
        assert!(taken < COUNT / 2 && pushed.wakers.len() == 1);
        (inbox, pushed, taken)
    }

    #[test]
    fn a_full_inbox_leaves_a_gap_that_begins_at_the_first_missing_item() {
        let (inbox, pushed, taken) = flooded(true);
        let [missing, fed] = [taken, COUNT].map(|offset| StreamPosition::of(Offset::new(offset)));
        assert_eq!((pushed.detached, pushed.skipped), (1, 0));
        assert!(matches!(inbox.pop(SHARD, StreamPosition::END), Popped::Detached));
        assert_eq!(inbox.position(SHARD, fed), missing);
        assert_eq!(inbox.attach(SHARD, fed), missing..fed);
    }

    #[test]
    fn without_qos_a_full_inbox_skips_and_counts() {
        let (inbox, pushed, taken) = flooded(false);
        assert_eq!((pushed.detached, pushed.skipped), (0, COUNT - taken));
        assert!(matches!(inbox.pop(SHARD, StreamPosition::END), Popped::Empty));
    }
}
