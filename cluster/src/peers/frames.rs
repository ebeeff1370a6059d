//! Send queues to a peer: envelopes that wait together are sent in one frame.
//!
//! There are two lanes. Raft's messages go first: a heartbeat that waited behind the requests of ten thousand devices would be
//! late, and the leader would lose its leadership just because of load. Each lane keeps its order and is limited in envelopes and
//! in bytes. While the connection is busy, envelopes gather here, so that frames grow with the load. Requests that a
//! thread of the devices forwards also gather while that thread is busy (`deferred`).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use drover_proto::cluster::envelope::Body;
use drover_proto::cluster::{Envelope, Frame, Hello};
use futures::Stream;
use futures::task::AtomicWaker;
use prost::Message;
use tokio::sync::mpsc;

use crate::{deferred, metrics};

/// Limit of envelopes in one lane.
const QUEUE_ENVELOPES: usize = 8192;
/// Limit of bytes in one lane. The last envelope may exceed it.
const QUEUE_BYTES: usize = 64 * 1024 * 1024;
/// A frame is closed at this many envelopes or bytes. That is enough to make the cost per frame negligible, and little enough
/// that the peer can begin to work on the first envelopes while the rest is still being sent.
const FRAME_ENVELOPES: usize = 512;
const FRAME_BYTES: usize = 1024 * 1024;
/// The largest frame that is accepted: a full frame plus one envelope of the largest entries.
pub(crate) const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Gathering wakes another thread. So it pauses after this many frames in a row with one envelope, and is tried again after the
/// second number.
const LONE_FRAMES_MIN: u8 = 4;
const LONE_FRAMES_MAX: u8 = 64;

struct Sized {
    bytes: usize,
    envelope: Envelope,
}

/// The sending side of the queues to a peer.
#[derive(Debug, Clone)]
pub(crate) struct Outbox {
    raft: Lane,
    other: Lane,
    /// Wakes the sender of frames at once. A heartbeat must not wait for a thread that has deferred its wake.
    urgent: Arc<AtomicWaker>,
}

#[derive(Debug, Clone)]
struct Lane {
    queue: mpsc::Sender<Sized>,
    bytes: Arc<AtomicUsize>,
}

/// The receiving side of a [`Lane`].
struct LaneEnd {
    queue: mpsc::Receiver<Sized>,
    bytes: Arc<AtomicUsize>,
}

/// The receiving side of an [`Outbox`], as a stream of frames.
pub(crate) struct Frames {
    hello: Option<Hello>,
    /// Other tasks have had their turn since the first envelope of the next frame arrived, or get none.
    gathered: bool,
    lone_in_a_row: u8,
    /// In order of priority.
    lanes: [LaneEnd; 2],
    urgent: Arc<AtomicWaker>,
}

/// Why an envelope was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotTaken {
    Full,
    Closed,
}

pub(crate) fn outbox(hello: Option<Hello>) -> (Outbox, Frames) {
    let ((raft, raft_end), (other, other_end)) = (lane(), lane());
    let urgent = Arc::default();
    (
        Outbox { raft, other, urgent: Arc::clone(&urgent) },
        Frames { hello, gathered: false, lone_in_a_row: 0, lanes: [raft_end, other_end], urgent },
    )
}

fn lane() -> (Lane, LaneEnd) {
    let (sender, queue) = mpsc::channel(QUEUE_ENVELOPES);
    let bytes = Arc::new(AtomicUsize::new(0));
    (Lane { queue: sender, bytes: Arc::clone(&bytes) }, LaneEnd { queue, bytes })
}

fn is_raft(envelope: &Envelope) -> bool {
    matches!(
        envelope.body,
        Some(
            Body::AppendEntries(_)
                | Body::AppendEntriesResponse(_)
                | Body::Vote(_)
                | Body::PreVote(_)
                | Body::VoteResponse(_)
                | Body::TransferLeader(_)
                | Body::TransferLeaderResponse(_)
        )
    )
}

impl Outbox {
    /// Queues an envelope if there is room.
    pub(crate) fn try_send(&self, envelope: Envelope) -> Result<(), NotTaken> {
        let is_request = matches!(envelope.body, Some(Body::Request(_)));
        self.lane(&envelope).try_send(envelope)?;
        if !is_request {
            self.urgent.wake();
        }
        Ok(())
    }

    /// Waits for room in the queue. Only the number of envelopes counts here, because answers are small.
    pub(crate) async fn send(&self, envelope: Envelope) -> Result<(), NotTaken> {
        self.lane(&envelope).send(envelope).await
    }

    fn lane(&self, envelope: &Envelope) -> &Lane {
        if is_raft(envelope) { &self.raft } else { &self.other }
    }
}

impl Lane {
    fn try_send(&self, envelope: Envelope) -> Result<(), NotTaken> {
        if self.bytes.load(Ordering::Relaxed) >= QUEUE_BYTES {
            return Err(NotTaken::Full);
        }
        let bytes = envelope.encoded_len();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.queue.try_send(Sized { bytes, envelope }).map_err(|error| {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            match error {
                mpsc::error::TrySendError::Full(_) => NotTaken::Full,
                mpsc::error::TrySendError::Closed(_) => NotTaken::Closed,
            }
        })
    }

    async fn send(&self, envelope: Envelope) -> Result<(), NotTaken> {
        let bytes = envelope.encoded_len();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.queue.send(Sized { bytes, envelope }).await.map_err(|_| NotTaken::Closed)
    }
}

impl Stream for Frames {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(Frame { hello: Some(hello), envelopes: Vec::new() }));
        }
        // The task that queued this envelope is often one of many that were woken together: let the others queue theirs first.
        let is_any_waiting = self.lanes.iter().any(|lane| !lane.queue.is_empty());
        if is_any_waiting && !std::mem::replace(&mut self.gathered, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let mut envelopes = Vec::new();
        let mut bytes = 0;
        let mut open = 0;
        self.urgent.register(cx.waker());
        let waker = deferred::waker(cx.waker());
        for lane in &mut self.lanes {
            while envelopes.len() < FRAME_ENVELOPES && bytes < FRAME_BYTES {
                match lane.queue.poll_recv(&mut Context::from_waker(&waker)) {
                    Poll::Ready(Some(next)) => {
                        lane.bytes.fetch_sub(next.bytes, Ordering::Relaxed);
                        bytes += next.bytes;
                        envelopes.push(next.envelope);
                    }
                    Poll::Ready(None) => break,
                    Poll::Pending => {
                        open += 1;
                        break;
                    }
                }
            }
        }
        if envelopes.is_empty() {
            return if open == 0 { Poll::Ready(None) } else { Poll::Pending };
        }
        self.lone_in_a_row =
            if envelopes.len() == 1 { (self.lone_in_a_row + 1) % LONE_FRAMES_MAX } else { 0 };
        self.gathered = self.lone_in_a_row >= LONE_FRAMES_MIN;
        metrics::peer_frame_sent(envelopes.len());
        Poll::Ready(Some(Frame { hello: None, envelopes }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drover_proto::cluster::AppendEntries;
    use futures::{FutureExt, StreamExt};

    use super::*;

    fn envelope(id: u64, size: usize) -> Envelope {
        let body = Some(Body::Request(Bytes::from(vec![0; size])));
        Envelope { id, group: 1, incarnation: 0, deadline_ms: 0, body }
    }

    /// The frame that is ready after the other tasks have had their turn.
    fn next(frames: &mut Frames) -> Option<Frame> {
        assert!(frames.next().now_or_never().is_none(), "it gathers first, or nothing waits");
        frames.next().now_or_never().flatten()
    }

    #[test]
    fn what_waits_together_leaves_in_one_frame_in_order() {
        let (outbox, mut frames) = outbox(None);
        for id in 0..5 {
            outbox.try_send(envelope(id, 10)).expect("there is room");
        }
        let frame = next(&mut frames).expect("envelopes wait");
        let ids: Vec<_> = frame.envelopes.iter().map(|envelope| envelope.id).collect();
        assert_eq!(ids, [0, 1, 2, 3, 4]);
        assert!(next(&mut frames).is_none(), "nothing waits any more");
    }

    #[test]
    fn what_raft_says_finds_room_and_goes_first_however_much_else_waits() {
        let (outbox, mut frames) = outbox(None);
        while outbox.try_send(envelope(1, 10)).is_ok() {}
        let heartbeat = Envelope {
            id: 2,
            body: Some(Body::AppendEntries(AppendEntries::default())),
            ..Envelope::default()
        };
        assert_eq!(outbox.try_send(heartbeat), Ok(()));
        let frame = next(&mut frames).expect("envelopes wait");
        let ids: Vec<_> = frame.envelopes.iter().map(|envelope| envelope.id).collect();
        assert_eq!((ids.len(), &ids[..2]), (FRAME_ENVELOPES, &[2, 1][..]));
    }

    #[test]
    fn a_frame_is_closed_when_it_is_large_enough() {
        let (outbox, mut frames) = outbox(None);
        for id in 0..3 {
            outbox.try_send(envelope(id, FRAME_BYTES)).expect("there is room");
        }
        let frame = next(&mut frames).expect("envelopes wait");
        assert_eq!(frame.envelopes.len(), 1);
    }

    #[test]
    fn a_queue_with_too_many_bytes_takes_no_more_until_some_have_left() {
        let (outbox, mut frames) = outbox(None);
        let size = QUEUE_BYTES / 4;
        while outbox.try_send(envelope(0, size)).is_ok() {}
        assert_eq!(outbox.try_send(envelope(1, 1)), Err(NotTaken::Full));
        next(&mut frames).expect("envelopes wait");
        assert_eq!(outbox.try_send(envelope(1, 1)), Ok(()));
    }
}
