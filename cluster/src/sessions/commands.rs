//! The commands that the cluster has handed to a connection, until the connection sends them.

use std::collections::VecDeque;
use std::time::Duration;

use drover_core::change::Refusal;
use drover_core::cluster_time::APART_MS_MAX;
use drover_core::delivery::SentCommand;
use drover_core::mailbox::DELIVERY_WINDOW;

use crate::error::Error;

/// In the order in which they must be sent. It needs no memory while it is empty.
#[derive(Debug, Default)]
pub struct Unsent {
    waiting: VecDeque<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    sent: Box<SentCommand>,
    /// Set when the command has expired here: when it will have expired at the leader, too. In milliseconds since 1970.
    held_until: Option<u64>,
}

/// More commands are waiting than the cluster may have in delivery to one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooMany;

impl Unsent {
    /// A command that is waiting already keeps its place.
    pub fn push(&mut self, sent: Box<SentCommand>) -> Result<(), TooMany> {
        let sequence = sent.command.sequence;
        if let Some(same) = self.waiting.iter_mut().find(|w| w.sent.command.sequence == sequence) {
            same.sent = sent;
            return Ok(());
        }
        // Expired commands stay in the queue until it is their turn, so the limit is doubled.
        if self.waiting.len() >= 2 * DELIVERY_WINDOW {
            return Err(TooMany);
        }
        self.waiting.push_back(Waiting { sent, held_until: None });
        Ok(())
    }

    /// The next command that has not expired.
    ///
    /// This node's clock may be ahead of the leader's, which would then send an "expired" command over the next connection. So
    /// later commands wait until it has expired there, too. Otherwise they would overtake it (I-20).
    pub fn next(&mut self, unix_ms: u64) -> Option<&SentCommand> {
        while let Some(Waiting { sent, held_until }) = self.waiting.front_mut()
            && sent.command.expires.get() <= unix_ms
        {
            let first = &sent.command;
            let left_ms = first.attempts.last().map_or(0, |lock| first.expires.since_ms(lock.at));
            let latest = first.expires.plus_ms(APART_MS_MAX).get();
            if unix_ms < *held_until.get_or_insert(latest.min(unix_ms.saturating_add(left_ms))) {
                return None;
            }
            self.waiting.pop_front();
        }
        self.waiting.front().map(|first| &*first.sent)
    }

    /// How long [`Self::next`] holds commands back, if it does.
    pub fn held_for(&self, unix_ms: u64) -> Option<Duration> {
        let until = self.waiting.front()?.held_until.filter(|until| *until > unix_ms)?;
        Some(Duration::from_millis(until - unix_ms))
    }

    /// Removes the command that [`Self::next`] has returned.
    pub fn pop(&mut self) -> Option<Box<SentCommand>> {
        let first = self.waiting.pop_front()?;
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        Some(first.sent)
    }
}

/// Whether a command needs no further report. It may have ended already, or been sent over another connection.
pub fn is_settled(settled: &Result<(), Error>) -> bool {
    match settled {
        Ok(()) => true,
        Err(Error::Refused(refusal)) => matches!(
            refusal,
            Refusal::CommandNotFound { .. }
                | Refusal::CommandEnded { .. }
                | Refusal::CommandNotLocked
        ),
        Err(_) => false,
    }
}
