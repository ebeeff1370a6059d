//! The commands and calls that one session has sent, and that wait for a receipt or a reply (P3). Pure: time is an argument.
//!
//! A command is sent once over a connection. The cluster locks it again when its lock runs out; that repeat is dropped, and a late
//! reply still counts.

use std::collections::VecDeque;
use std::time::Duration;

use drover_core::ids::{CallId, CommandSequence, LogTime};
use drover_core::mailbox::DELIVERY_WINDOW;

use super::queues::Token;
use crate::dialects::Completion;

/// A reply without an id counts for this long. Then the next command is sent.
const NEXT_REPLY_MS: u64 = 10_000;
/// A device that listens to some commands has this long to subscribe to the topic of the next one, which holds up all later ones.
const SUBSCRIPTION_MS: u64 = 30_000;
/// The cluster does not say when a command is cancelled or a caller gives up. Beyond this many, the oldest is forgotten.
const OPEN_MAX: usize = 128;
/// Commands have the ids below this number, and calls those above it. Both fit into the 32-bit integers of firmware.
const FIRST_CALL_ID: u64 = 1_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Command(CommandSequence),
    Call(CallId),
    /// It needs no settlement, but its reply must not complete a command.
    Desired,
}

#[derive(Debug, Default)]
pub(super) struct Orders {
    open: VecDeque<Open>,
    /// The last commands that have ended. A repeat may still be on its way.
    done: VecDeque<CommandSequence>,
    /// The last command that no subscription has matched, and since when.
    unheard: Option<(CommandSequence, LogTime)>,
}

#[derive(Debug)]
struct Open {
    origin: Origin,
    token: Token,
    completion: Completion,
    /// What a reply without an id must be about, if the dialect can tell.
    subject: Option<String>,
    sent: LogTime,
}

impl Origin {
    /// A command has the same id on every connection, so a reply cannot complete another one.
    pub(super) fn id(self) -> u32 {
        (match self {
            Self::Command(sequence) => sequence.get() % FIRST_CALL_ID,
            Self::Call(call) => FIRST_CALL_ID + call.get() % FIRST_CALL_ID,
            Self::Desired => 2 * FIRST_CALL_ID,
        }) as u32
    }
}

impl Open {
    /// How long it still waits for a reply without an id.
    fn awaits_ms(&self, now: LogTime) -> Option<u64> {
        let left = NEXT_REPLY_MS.saturating_sub(now.since_ms(self.sent));
        (self.completion == Completion::NextReply && left > 0).then_some(left)
    }
}

impl Orders {
    /// Whether this connection has already sent or ended the command.
    pub(super) fn has_seen(&self, sequence: CommandSequence) -> bool {
        let origin = Origin::Command(sequence);
        self.done.contains(&sequence) || self.open.iter().any(|open| open.origin == origin)
    }

    /// How long the next command must wait, because a reply could not be told from that to an earlier one.
    pub(super) fn blocked_for(&self, now: LogTime) -> Option<Duration> {
        self.open.iter().filter_map(|open| open.awaits_ms(now)).max().map(Duration::from_millis)
    }

    /// Notes that no subscription matches a command. Returns how much longer it may wait for one.
    pub(super) fn unheard(&mut self, sequence: CommandSequence, now: LogTime) -> Option<Duration> {
        self.unheard.take_if(|(former, _)| *former != sequence);
        let (_, since) = *self.unheard.get_or_insert((sequence, now));
        let left = SUBSCRIPTION_MS.saturating_sub(now.since_ms(since));
        (left > 0).then(|| Duration::from_millis(left))
    }

    pub(super) fn sent(
        &mut self,
        origin: Origin,
        token: Token,
        completion: Completion,
        subject: Option<String>,
        now: LogTime,
    ) {
        if origin == Origin::Desired && completion != Completion::NextReply {
            return;
        }
        if self.open.len() >= OPEN_MAX {
            self.open.pop_front();
        }
        self.open.push_back(Open { origin, token, completion, subject, sent: now });
    }

    /// The time for the reply to a command counts from its handover.
    pub(super) fn handed_over(&mut self, sequence: CommandSequence, now: LogTime) {
        if let Some(open) = self.open.iter_mut().find(|it| it.origin == Origin::Command(sequence)) {
            open.sent = now;
        }
    }

    /// Forgets a command that was queued but not sent. If the cluster delivers it again, it is new.
    pub(super) fn withdrawn(&mut self, sequence: CommandSequence) {
        self.open.retain(|open| open.origin != Origin::Command(sequence));
    }

    /// Ends the order whose downlink was written or acknowledged.
    pub(super) fn received(&mut self, token: Token) -> Option<Origin> {
        self.take(|open| open.token == token && open.completion == Completion::Receipt)
    }

    /// Ends the order that a reply answers. It cannot answer the downlink `untaken` or a later one: the device does not have them.
    pub(super) fn replied(
        &mut self,
        id: Option<&str>,
        untaken: u64,
        now: LogTime,
        is_about: impl Fn(&str) -> bool,
    ) -> Option<Origin> {
        let id = id.and_then(|id| id.parse::<u32>().ok());
        let is_taken = |open: &Open| open.token.number < untaken;
        let is_named =
            |open: &Open| open.completion == Completion::Reply && id == Some(open.origin.id());
        let is_next = |open: &Open| {
            open.awaits_ms(now).is_some() && open.subject.as_deref().is_none_or(&is_about)
        };
        self.take(|open| is_taken(open) && is_named(open))
            .or_else(|| self.take(|open| is_taken(open) && is_next(open)))
    }

    /// Ends an order whose time has passed without a reply about its subject. Call it when the device shows that it is connected.
    /// A dialect cannot know the reply to every command.
    pub(super) fn unanswered(&mut self, untaken: u64, now: LogTime) -> Option<Origin> {
        self.take(|open| {
            open.completion == Completion::NextReply
                && open.subject.is_some()
                && open.token.number < untaken
                && open.awaits_ms(now).is_none()
        })
    }

    /// Keeps as many as the cluster may have in delivery to one session.
    pub(super) fn ended(&mut self, sequence: CommandSequence) {
        if self.done.len() >= DELIVERY_WINDOW {
            self.done.pop_front();
        }
        self.done.push_back(sequence);
    }

    fn take(&mut self, is_meant: impl Fn(&Open) -> bool) -> Option<Origin> {
        let index = self.open.iter().position(is_meant)?;
        let origin = self.open.remove(index)?.origin;
        if self.open.is_empty() {
            self.open = VecDeque::new();
        }
        if let Origin::Command(sequence) = origin {
            self.ended(sequence);
        }
        Some(origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: LogTime = LogTime::new(1_000);

    fn command(number: u64) -> Origin {
        Origin::Command(CommandSequence::new(number))
    }

    fn token(number: u64) -> Token {
        Token { number, completes: None }
    }

    #[test]
    fn each_order_ends_only_in_its_own_way_and_is_not_sent_twice() {
        let (mut orders, call) = (Orders::default(), Origin::Call(CallId::new(2)));
        orders.sent(command(1), token(1), Completion::Receipt, None, NOW);
        orders.sent(command(2), token(2), Completion::Reply, None, NOW);
        orders.sent(call, token(3), Completion::Reply, None, NOW);
        assert_eq!(orders.blocked_for(NOW), None);
        assert_eq!(orders.received(token(2)), None, "it needs a reply");
        assert_eq!(orders.replied(Some("1"), 9, NOW, |_| true), None, "it needs a receipt");
        assert_eq!(orders.replied(None, 9, NOW, |_| true), None);
        assert_eq!(
            orders.replied(Some("2"), 2, NOW, |_| true),
            None,
            "the device does not have it yet"
        );
        assert_eq!(orders.replied(Some("1000000002"), 9, NOW, |_| true), Some(call));
        assert_eq!(
            orders.replied(Some("2"), 9, NOW.plus_ms(3_600_000), |_| true),
            Some(command(2))
        );
        assert_eq!(orders.received(token(1)), Some(command(1)));
        assert_eq!(orders.received(token(1)), None);
        let seen = [1, 2, 3].map(|number| orders.has_seen(CommandSequence::new(number)));
        assert_eq!(seen, [true, true, false]);
    }

    #[test]
    fn each_command_waits_its_own_time_for_a_subscription() {
        let mut orders = Orders::default();
        let mut left_s = |number, after_s: u64| {
            let left = orders.unheard(CommandSequence::new(number), NOW.plus_ms(after_s * 1_000));
            left.map(|left| left.as_secs())
        };
        let left = [left_s(1, 0), left_s(1, 10), left_s(1, 30), left_s(2, 30)];
        assert_eq!(left, [Some(30), Some(20), None, Some(30)]);
    }

    #[test]
    fn replies_without_ids_answer_in_order_until_their_time_is_over() {
        let mut orders = Orders::default();
        orders.sent(Origin::Desired, token(1), Completion::NextReply, None, NOW);
        orders.sent(command(1), token(2), Completion::NextReply, None, NOW);
        assert_eq!(orders.replied(None, 9, NOW, |_| true), Some(Origin::Desired));
        assert_eq!(orders.blocked_for(NOW.plus_ms(4_000)), Some(Duration::from_secs(6)));
        let later = NOW.plus_ms(NEXT_REPLY_MS);
        assert_eq!(orders.blocked_for(later), None);
        orders.sent(command(2), token(3), Completion::NextReply, None, later);
        assert_eq!(orders.replied(None, 9, later, |_| true), Some(command(2)));
        assert!(orders.has_seen(CommandSequence::new(1)), "only a new connection repeats it");
    }

    #[test]
    fn an_order_whose_reply_was_not_recognized_ends_after_its_time() {
        let (mut orders, later) = (Orders::default(), NOW.plus_ms(NEXT_REPLY_MS));
        orders.sent(command(1), token(1), Completion::NextReply, Some("A".to_owned()), NOW);
        assert_eq!(orders.replied(None, 9, NOW, |_| false), None);
        orders.sent(command(2), token(2), Completion::NextReply, None, NOW);
        assert_eq!(orders.unanswered(9, NOW), None, "its reply may still come");
        assert_eq!(orders.unanswered(1, later), None, "the device does not have it yet");
        assert_eq!(orders.unanswered(9, later), Some(command(1)));
        assert_eq!(orders.unanswered(9, later), None, "any reply would have ended the other");
    }
}
