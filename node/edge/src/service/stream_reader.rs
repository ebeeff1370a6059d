//! Reads a shard's stream, or the feedback of its commands, page by page. A reader stores only its position and fetches
//! a page when its client asks for one. So a waiting reader costs nothing, and a slow one needs no memory.

use drover_cluster::hub::streams::{ReadLimits, StreamState};
use drover_cluster::{Cluster, Error};
use drover_core::feedback::FeedbackPage;
use drover_core::gaps::{Gap, Reader, ReaderKind};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::{Sources, StreamPage};

use super::problem::Problem;
use super::stream_guard::{Guard, RECHECK};

const PAGE_MESSAGES_MAX: u32 = 1_000;
/// Feedback records of one page.
const FEEDBACK_PAGE: u32 = 1_000;

/// Where reading begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    Beginning,
    Offset(Offset),
    Time(LogTime),
    /// At the cursor of this consumer group, or at the beginning if the group has none.
    Cursor(String),
    End,
}

/// Where reading ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    /// The end of the stream when reading began.
    Offset(Offset),
    Never,
}

impl Until {
    fn new(follow: bool, end: Offset) -> Self {
        if follow { Self::Never } else { Self::Offset(end) }
    }

    fn is_reached(self, next: Offset) -> bool {
        matches!(self, Self::Offset(end) if next >= end)
    }

    /// How long to wait for new messages at the end of the stream.
    fn wait_ms(self) -> u32 {
        match self {
            Self::Never => RECHECK.as_millis() as u32,
            Self::Offset(_) => 0,
        }
    }
}

/// A request to read a stream.
#[derive(Debug)]
pub struct ReadStream {
    pub shard: ShardId,
    pub start: Start,
    pub follow: bool,
    pub limit: Option<u64>,
    pub sources: Sources,
}

pub struct StreamReader {
    cluster: Cluster,
    shard: ShardId,
    next: Offset,
    until: Until,
    left: Option<u64>,
    sources: Sources,
    /// Whether a page was returned. Even an empty stream returns one, so that the client learns its position.
    has_answered: bool,
    /// The consumer group at whose cursor it has begun.
    group: Option<Reader>,
}

impl StreamReader {
    pub async fn open(cluster: Cluster, read: ReadStream) -> Result<Self, Error> {
        let ReadStream { shard, start, follow, limit: left, sources } = read;
        let state = cluster.stream_state(shard).await?;
        let cursor = state
            .cursors
            .iter()
            .find(|(name, _)| matches!(&start, Start::Cursor(it) if it == name));
        let group = cursor.map(|(name, _)| ReaderKind::ConsumerGroup.named(name));
        let next = if let Start::Time(time) = start {
            cluster.offset_at(shard, time).await?
        } else {
            first_offset(start, state.first..state.next, &state.cursors)
        };
        let until = Until::new(follow, state.next);
        Ok(Self { cluster, shard, next, until, left, sources, has_answered: false, group })
    }

    /// The next items; `None` at the end.
    pub async fn next(&mut self, guard: &Guard) -> Result<Option<StreamPage>, Problem> {
        if self.left == Some(0) {
            return Ok(None);
        }
        loop {
            if self.until.is_reached(self.next) {
                return Ok(self.last_word());
            }
            let page = self.cluster.read_stream(self.shard, self.next, self.limits(guard)).await?;
            if let Some(group) = &self.group
                && let Some(gap) = Gap::in_page(&page, self.next, self.sources, || group.clone())
            {
                self.cluster.record_gap(self.shard, gap).await?;
            }
            if page.next > self.next {
                self.next = page.next;
                self.left = self.left.map(|left| left.saturating_sub(page.messages.len() as u64));
                self.has_answered = true;
                return Ok(Some(page));
            }
            if self.until != Until::Never {
                return Ok(self.last_word());
            }
            guard.check()?;
        }
    }

    fn last_word(&mut self) -> Option<StreamPage> {
        let is_silent = !std::mem::replace(&mut self.has_answered, true);
        let next = self.next;
        is_silent.then(|| StreamPage { messages: Vec::new(), next, first: next, removed: 0 })
    }

    fn limits(&self, guard: &Guard) -> ReadLimits {
        let left = self.left.map_or(u32::MAX, |left| u32::try_from(left).unwrap_or(u32::MAX));
        ReadLimits {
            messages_max: left.min(PAGE_MESSAGES_MAX),
            bytes_max: guard.page_bytes(),
            wait_ms: self.until.wait_ms(),
            sources: self.sources,
        }
    }
}

/// A request to read a shard's feedback.
#[derive(Debug)]
pub struct ReadFeedback {
    pub shard: ShardId,
    pub start: Start,
    pub follow: bool,
}

pub struct FeedbackReader {
    cluster: Cluster,
    shard: ShardId,
    next: Offset,
    until: Until,
}

impl FeedbackReader {
    pub async fn open(cluster: Cluster, read: ReadFeedback) -> Result<Self, Error> {
        let ReadFeedback { shard, start, follow } = read;
        let StreamState { first_feedback, next_feedback, feedback_cursors, .. } =
            cluster.stream_state(shard).await?;
        let next = first_offset(start, first_feedback..next_feedback, &feedback_cursors);
        Ok(Self { cluster, shard, next, until: Until::new(follow, next_feedback) })
    }

    /// The next records; `None` at the end.
    pub async fn next(&mut self, guard: &Guard) -> Result<Option<FeedbackPage>, Problem> {
        while !self.until.is_reached(self.next) {
            let wait_ms = self.until.wait_ms();
            let page = self.cluster.read_feedback(self.shard, self.next, FEEDBACK_PAGE, wait_ms);
            let page = page.await?;
            if !page.records.is_empty() {
                self.next = page.next;
                return Ok(Some(page));
            }
            if self.until != Until::Never {
                break;
            }
            guard.check()?;
        }
        Ok(None)
    }
}

/// The offset where reading begins. Feedback has no index by time, so a time means the beginning.
fn first_offset(
    start: Start,
    there: std::ops::Range<Offset>,
    cursors: &[(String, Offset)],
) -> Offset {
    match start {
        Start::Beginning | Start::Time(_) => there.start,
        Start::End => there.end,
        Start::Offset(offset) => offset,
        Start::Cursor(group) => {
            let cursor = cursors.iter().find(|(name, _)| *name == group);
            cursor.map_or(there.start, |(_, next)| *next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_begins_at_its_cursor_and_without_one_at_the_beginning() {
        let there = Offset::new(10)..Offset::new(20);
        let cursors = [("known".to_owned(), Offset::new(15))];
        let begin = |start| first_offset(start, there.clone(), &cursors).get();
        assert_eq!(begin(Start::Cursor("known".to_owned())), 15);
        assert_eq!(begin(Start::Cursor("new".to_owned())), 10);
        assert_eq!([begin(Start::Beginning), begin(Start::End)], [10, 20]);
    }
}
