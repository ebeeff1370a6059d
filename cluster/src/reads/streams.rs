//! Reads of a shard's stream: by offset, by time and by device.

use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId, TruncationCount};
use drover_core::message::{Sources, StoredMessage, StreamPage};
use drover_core::outages::Outages;
use drover_core::restore::{Jumps, Restore};
use drover_core::shard::Stream;
use minicbor::{Decode, Encode};
use tokio::time::{Instant, timeout};

use super::view::{Cost, Read, ReadError, ShardView};
use crate::clock::Clock as _;
use crate::storage::Storage;
use crate::storage::records::state;
use crate::storage::series::segments::{self, ReaderClass};
use crate::storage::series::stream;
use crate::storage::series::stream::{HistoryBounds, PageLimit};
use crate::wire::request::{HISTORY_BYTES_MAX, Response};

/// A read of at most this many items is a lookup: no further page is expected.
const LOOKUP_MESSAGES_MAX: u32 = 16;

/// Limits of one read of a stream.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub struct ReadLimits {
    #[n(0)]
    pub messages_max: u32,
    #[n(1)]
    pub bytes_max: u32,
    /// How long to wait for a first message, in milliseconds.
    #[n(2)]
    pub wait_ms: u32,
    /// Which items to read; others are skipped.
    #[n(3)]
    pub sources: Sources,
}

impl ReadLimits {
    pub(crate) fn page(self) -> PageLimit {
        let (messages, bytes) = (self.messages_max as usize, self.bytes_max as usize);
        PageLimit { messages, bytes, sources: self.sources }
    }

    /// [`segments::prefetch`] for a page with these limits. A lookup does not wait.
    pub(crate) async fn prefetch(
        self,
        store: &dyn Storage,
        shard: ShardId,
        from: Offset,
        class: ReaderClass,
    ) {
        if self.messages_max > LOOKUP_MESSAGES_MAX {
            segments::prefetch(store, shard, from, self.sources, class).await;
        }
    }
}

#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct ReadStream {
    #[n(0)]
    pub(crate) from: Offset,
    #[n(1)]
    pub(crate) limits: ReadLimits,
}

impl Read for ReadStream {
    type Answer = StreamPage;
    const COST: Cost = Cost::LongPoll;

    fn run(&self, view: &ShardView<'_>) -> Result<StreamPage, ReadError> {
        Ok(stream::read(view.store, view.shard, self.from, self.limits.page())?)
    }

    async fn serve(&self, view: &ShardView<'_>) -> Response<StreamPage> {
        // The read must end in time, so it continues without room in the cache. An empty page would look like the stream's end.
        let patience = view.deadline.saturating_duration_since(Instant::now()) / 2;
        let cached = self.limits.prefetch(view.store, view.shard, self.from, ReaderClass::Others);
        timeout(patience, cached).await.ok();
        let mut rest = *self;
        // Each attempt begins where the last one ended, so unwanted items are skipped only once. It never begins earlier: the
        // reader may come from a follower that has applied more than this leader.
        let read = || view.run(&rest).inspect(|page| rest.from = rest.from.max(page.next));
        let is_empty = |page: &StreamPage, end| {
            page.messages.is_empty() && page.removed == 0 && page.next >= end
        };
        view.long_poll(self.limits.wait_ms, |growth| growth.messages, read, is_empty).await
    }
}

/// The offsets and cursors of a shard's stream.
#[derive(Debug, Clone, Encode, Decode)]
pub struct StreamState {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub first: Offset,
    #[n(2)]
    pub next: Offset,
    #[n(3)]
    pub cursors: Vec<(String, Offset)>,
    #[n(4)]
    pub device_count: u64,
    /// The same for the shard's feedback.
    #[n(5)]
    pub first_feedback: Offset,
    #[n(6)]
    pub next_feedback: Offset,
    #[n(7)]
    pub feedback_cursors: Vec<(String, Offset)>,
    /// The times that the log has passed twice, after a wrong clock. Their stamps do not rise with the offsets.
    #[n(8)]
    pub repeated: Range<LogTime>,
    /// The cut that was the last erasure.
    #[n(9)]
    pub erased: Option<TruncationCount>,
    /// The offsets that restores have skipped.
    #[n(10)]
    pub jumps: Jumps,
    #[n(11)]
    pub restore: Option<Restore>,
    #[n(12)]
    pub truncations: TruncationCount,
    /// Whether the shard has ever served the broker.
    #[n(13)]
    pub has_broker: Option<bool>,
}

impl StreamState {
    /// Where a consumer group of messages continues.
    pub fn cursor(&self, group: &str) -> Option<Offset> {
        self.cursors.iter().find(|(name, _)| name == group).map(|(_, next)| *next)
    }
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct GetStreamState;

impl Read for GetStreamState {
    type Answer = StreamState;

    fn run(&self, view: &ShardView<'_>) -> Result<StreamState, ReadError> {
        let Stream {
            first,
            next,
            cursors,
            device_count,
            feedback,
            regressions,
            erased,
            truncations,
            restored,
            broker,
            ..
        } = state::stream(view.store, view.shard)?;
        Ok(StreamState {
            shard: view.shard,
            first,
            next,
            cursors: cursors.into_iter().collect(),
            device_count,
            first_feedback: feedback.first,
            next_feedback: feedback.next,
            feedback_cursors: feedback.cursors.into_iter().collect(),
            repeated: regressions.repeated(),
            erased,
            truncations,
            has_broker: Some(broker.is_some()),
            restore: restored.as_ref().map(|it| it.last),
            jumps: restored.map(|it| it.offsets).unwrap_or_default(),
        })
    }
}

/// The outages of a shard until now.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct GetOutages;

impl Read for GetOutages {
    type Answer = Outages;

    fn run(&self, view: &ShardView<'_>) -> Result<Outages, ReadError> {
        Ok(state::stream_with_outages(view.store, view.shard)?.outages_at(view.shared.clock.now()))
    }
}

/// The first offset whose item was appended at this time or later.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct OffsetAt(#[n(0)] pub(crate) LogTime);

impl Read for OffsetAt {
    type Answer = Offset;

    fn run(&self, view: &ShardView<'_>) -> Result<Offset, ReadError> {
        Ok(stream::offset_at(view.store, view.shard, self.0)?)
    }
}

/// Messages and events of one device.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ReadHistory {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) times: Range<LogTime>,
    #[n(2)]
    pub(crate) from: Offset,
    #[n(3)]
    pub(crate) limit: u32,
    #[n(4)]
    pub(crate) sources: Sources,
}

impl ReadHistory {
    pub(crate) fn page_limit(&self) -> PageLimit {
        PageLimit { messages: self.limit as usize, bytes: HISTORY_BYTES_MAX, sources: self.sources }
    }
}

impl Read for ReadHistory {
    type Answer = Vec<StoredMessage>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let bounds = HistoryBounds { times: self.times.clone(), from: self.from };
        Ok(stream::history(view.store, view.shard, &self.device, bounds, self.page_limit())?)
    }
}
