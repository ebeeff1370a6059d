//! Merges the small batches of a route's shards, so that the number of requests does not grow with the number of shards.
//!
//! The first consumer opens a batch and sends it. Others add their messages meanwhile. Each consumer waits for the result before it
//! reads on, so the events of a device stay in order.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::{Batch, Routed, SinkError};

/// A batch stays open until this long after the previous one. So a quiet route does not wait.
const LINGER: Duration = Duration::from_millis(50);
/// After a rejection or a failure, shards send separately for this long. An event that hangs the receiver must not delay other
/// shards again and again (P6).
const SUSPENSION: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub(super) struct Merger(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Its sender owns it. If that task is aborted, the channels of the other consumers close.
    open: Weak<Mutex<Merged>>,
    next_at: Instant,
    resumes_at: Instant,
}

#[derive(Debug)]
pub(super) struct Merged {
    pub(super) messages: Vec<Routed>,
    bytes: usize,
    /// The consumers that have joined.
    pub(super) others: Vec<oneshot::Sender<Result<(), SinkError>>>,
}

pub(super) enum Role {
    /// The caller passes this to [`Merger::close`], and sends the batch.
    Sender(Arc<Mutex<Merged>>),
    /// Another consumer sends the messages. If the channel closes, the caller sends them separately.
    Joined(oneshot::Receiver<Result<(), SinkError>>),
}

impl Merger {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(State { open: Weak::new(), next_at: now, resumes_at: now }))
    }

    /// Adds messages to the open batch if they fit, and otherwise opens a new one. `None`: merging is suspended.
    pub(super) fn add(&self, messages: &[Routed], limit: Batch) -> Option<Role> {
        let bytes: usize =
            messages.iter().map(|it| it.stored.message.0.len() + it.added_bytes()).sum();
        let mut state = self.0.lock();
        if Instant::now() < state.resumes_at {
            return None;
        }
        if let Some(open) = state.open.upgrade() {
            let mut open = open.lock();
            if open.messages.len() + messages.len() <= limit.messages
                && open.bytes + bytes <= limit.bytes
            {
                let (sender, result) = oneshot::channel();
                open.messages.extend_from_slice(messages);
                open.bytes += bytes;
                open.others.push(sender);
                return Some(Role::Joined(result));
            }
        }
        let open = Merged { messages: messages.to_vec(), bytes, others: Vec::new() };
        let open = Arc::new(Mutex::new(open));
        state.open = Arc::downgrade(&open);
        Some(Role::Sender(open))
    }

    /// Returns the batch when it is due.
    pub(super) async fn close(&self, open: Arc<Mutex<Merged>>) -> Merged {
        let due = self.0.lock().next_at;
        sleep_until(due).await;
        let mut state = self.0.lock();
        state.next_at = Instant::now() + LINGER;
        Arc::into_inner(open).expect("other consumers hold it only under the lock").into_inner()
    }

    pub(super) fn suspend(&self) {
        self.0.lock().resumes_at = Instant::now() + SUSPENSION;
    }
}
