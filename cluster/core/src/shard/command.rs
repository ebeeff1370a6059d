//! A command: the sender's request, its state, and its timers.
//!
//! Configured limits are copied into each command and stay with it. The rules for all commands of one device are in `mailbox`.

use minicbor::{Decode, Encode};

use crate::documents::iso_time;
use crate::ids::{CommandId, CommandSequence, DeliveryNumber, LogTime, NodeId, SessionEpoch};
use crate::refusal::Refusal;
use crate::shard::final_status::{FinalStatus, Remark};
use crate::shard::payload::Message;

/// For how many deliveries a command keeps time and connection. All are counted.
pub const ATTEMPTS_MAX: usize = 10;

/// A command without its body.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Command {
    #[n(0)]
    pub sequence: CommandSequence,
    #[n(1)]
    pub id: CommandId,
    /// A newer command of the same key replaces this one while it waits.
    #[n(2)]
    pub key: Option<String>,
    #[n(3)]
    pub ack: Ack,
    /// Size of its message.
    #[n(4)]
    pub bytes: u64,
    #[n(5)]
    pub queued: LogTime,
    /// It is not sent earlier.
    #[n(6)]
    pub not_before: Option<LogTime>,
    /// It is not sent from then on.
    #[n(7)]
    pub expires: LogTime,
    #[n(8)]
    pub lock_ms: u64,
    #[n(9)]
    pub deliveries_max: u32,
    /// How long it is remembered after its end.
    #[n(10)]
    pub keep_ms: u64,
    #[n(11)]
    pub state: State,
    #[n(12)]
    pub deliveries: u32,
    /// The last [`ATTEMPTS_MAX`] deliveries.
    #[n(13)]
    pub attempts: Vec<Attempt>,
    #[n(14)]
    pub remark: Option<Remark>,
}

/// The state of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum State {
    #[n(0)]
    Queued,
    /// It is on its way to the device, or has arrived there.
    #[n(1)]
    Locked {
        #[n(0)]
        until: LogTime,
    },
    #[n(2)]
    Ended {
        #[n(0)]
        ending: FinalStatus,
        #[n(1)]
        at: LogTime,
    },
}

/// One delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Attempt {
    #[n(0)]
    pub at: LogTime,
    /// The connection that it was sent over; `None` if the device has fetched it with a single request.
    #[n(1)]
    pub epoch: Option<SessionEpoch>,
    #[n(2)]
    pub number: DeliveryNumber,
    #[n(3)]
    pub node: Option<NodeId>,
}

/// Which endings the sender wants feedback for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Ack {
    #[default]
    #[n(0)]
    None,
    /// Only `Completed`.
    #[n(1)]
    Positive,
    /// All endings but `Completed`.
    #[n(2)]
    Negative,
    #[n(3)]
    Full,
}

/// A device's answer to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Settlement {
    #[n(0)]
    Complete,
    #[n(1)]
    Reject,
    /// Put it back in its place; it is delivered again.
    #[n(2)]
    Abandon,
}

/// The terms on which a typed device or its gateway gets a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Handover {
    /// If the command is not settled, the next connection gets it again.
    #[n(0)]
    Repeatable,
    /// This is its last delivery, because a second run could do harm.
    #[n(1)]
    Once,
    /// The receiver may keep it for hours, and drops it at its expiry. The next connection gets it again.
    #[n(2)]
    Expiring,
}

/// The request of a sender.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NewCommand {
    #[n(0)]
    pub id: CommandId,
    #[n(1)]
    pub key: Option<String>,
    #[n(2)]
    pub ack: Ack,
    #[n(3)]
    pub expiry: Expiry,
    #[n(4)]
    pub not_before: Option<LogTime>,
    #[n(5)]
    pub message: Message,
    #[n(6)]
    pub limits: Limits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Expiry {
    #[n(0)]
    At(#[n(0)] LogTime),
    /// Counted from its acceptance, or from `not_before` if that is later.
    #[n(1)]
    After {
        #[n(0)]
        ms: u64,
    },
}

/// Configured limits for commands. The change carries them, so that replicas agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Limits {
    /// Commands in a mailbox that have not ended.
    #[n(0)]
    pub depth_max: u32,
    /// Bytes of those.
    #[n(1)]
    pub mailbox_bytes_max: u64,
    /// Bytes of one command with its properties.
    #[n(2)]
    pub command_bytes_max: u64,
    /// The longest time until the expiry.
    #[n(3)]
    pub ttl_ms_max: u64,
    #[n(4)]
    pub lock_ms: u64,
    #[n(5)]
    pub deliveries_max: u32,
    /// Ended commands of a mailbox that are remembered, and for how long.
    #[n(6)]
    pub ended_max: u32,
    #[n(7)]
    pub ended_ms: u64,
}

impl Command {
    /// `restored`: the time of the last restore or recovery, which may have lost the record of a delivery.
    pub fn may_have_been_delivered(&self, restored: Option<LogTime>) -> bool {
        self.deliveries > 0 || restored.is_some_and(|at| self.queued <= at)
    }

    pub fn is_waiting(&self) -> bool {
        match self.state {
            State::Queued | State::Locked { .. } => true,
            State::Ended { .. } => false,
        }
    }

    pub fn is_locked(&self) -> bool {
        matches!(self.state, State::Locked { .. })
    }

    pub fn is_completed(&self) -> bool {
        matches!(self.state, State::Ended { ending: FinalStatus::Completed, .. })
    }

    /// How it ends at its expiry. `Expired` would hide that its receiver can still run it.
    pub(crate) fn ending_at_expiry(&self) -> FinalStatus {
        if self.remark == Some(Remark::Unconfirmed) {
            FinalStatus::DeliveryCountExceeded
        } else {
            FinalStatus::Expired
        }
    }

    /// Its remark once it has ended. Only the expiry removes a command from the queue of its receiver.
    pub(crate) fn remark_at(&self, ending: FinalStatus) -> Option<Remark> {
        if self.remark == Some(Remark::Forwarded) {
            (ending != FinalStatus::Expired).then_some(Remark::Unconfirmed)
        } else {
            self.remark.clone()
        }
    }

    pub(crate) fn is_ready(&self, at: LogTime) -> bool {
        self.state == State::Queued && self.not_before.is_none_or(|time| time <= at)
    }

    /// The connection of its last delivery.
    pub fn epoch(&self) -> Option<SessionEpoch> {
        self.attempts.last()?.epoch
    }

    /// Whether it is locked for a connection, and not for a device that has fetched it.
    pub(crate) fn is_sent(&self) -> bool {
        self.is_locked() && self.epoch().is_some()
    }

    /// The time of its next change by a timer.
    pub(crate) fn due(&self, at: LogTime) -> LogTime {
        match self.state {
            State::Queued => self
                .not_before
                .filter(|time| *time > at)
                .map_or(self.expires, |time| time.min(self.expires)),
            State::Locked { until } => until.min(self.expires),
            State::Ended { at, .. } => at.plus_ms(self.keep_ms),
        }
    }

    /// Whether it has times that the log has not reached, because the log's time went back since.
    pub(crate) fn is_from_the_future(&self, at: LogTime) -> bool {
        self.queued > at
            || match self.state {
                State::Queued => false,
                State::Locked { until } => until > at.plus_ms(self.lock_ms),
                State::Ended { at: ended, .. } => ended > at,
            }
    }

    /// Corrects times that were counted from a later, wrong time, so that the command lives as long as its sender wanted.
    pub(crate) fn count_from(&mut self, at: LogTime) {
        if self.queued > at {
            let queued = std::mem::replace(&mut self.queued, at);
            let life_ms = self.expires.since_ms(begin(self.not_before, queued));
            // A schedule earlier than the wrong time came from a clock that was right.
            let is_wrong = |time: LogTime| time > queued;
            let ahead_ms = queued.since_ms(at);
            self.not_before = self
                .not_before
                .map(|time| if is_wrong(time) { time.minus_ms(ahead_ms) } else { time });
            self.expires = begin(self.not_before, at).plus_ms(life_ms);
        }
        match &mut self.state {
            State::Queued => {}
            State::Locked { until } => *until = at.plus_ms(self.lock_ms).min(*until),
            State::Ended { at: ended, .. } => *ended = at.min(*ended),
        }
    }

    pub(crate) fn lock(
        &mut self,
        epoch: Option<SessionEpoch>,
        number: DeliveryNumber,
        node: Option<NodeId>,
        at: LogTime,
    ) {
        self.state = State::Locked { until: at.plus_ms(self.lock_ms) };
        self.deliveries = self.deliveries.saturating_add(1);
        if self.attempts.len() >= ATTEMPTS_MAX {
            self.attempts.remove(0);
        }
        self.attempts.push(Attempt { at, epoch, number, node });
    }
}

impl Ack {
    /// As Azure IoT Hub tells it to devices; `None` if the sender wants no feedback.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Positive => Some("positive"),
            Self::Negative => Some("negative"),
            Self::Full => Some("full"),
        }
    }

    pub(crate) fn asks_for(self, ending: FinalStatus) -> bool {
        match self {
            Self::None => false,
            Self::Full => true,
            Self::Positive => ending == FinalStatus::Completed,
            Self::Negative => ending != FinalStatus::Completed,
        }
    }
}

/// When the life of a command begins that is accepted at this time: as soon as it may be sent.
fn begin(not_before: Option<LogTime>, at: LogTime) -> LogTime {
    not_before.map_or(at, |time| time.max(at))
}

impl NewCommand {
    /// When it expires if it is accepted at this time.
    pub(crate) fn expires(&self, at: LogTime) -> Result<LogTime, Refusal> {
        let from = begin(self.not_before, at);
        let expires = match self.expiry {
            Expiry::At(expires) => expires,
            Expiry::After { ms } => from.plus_ms(ms),
        };
        let limit = from.plus_ms(self.limits.ttl_ms_max);
        if expires <= from {
            return Err(Refusal::CommandExpired);
        }
        if expires > limit {
            return Err(Refusal::CommandExpiryTooFar { latest: iso_time(limit) });
        }
        Ok(expires)
    }

    /// The command as it first stands in its mailbox.
    pub(crate) fn queued(
        &self,
        sequence: CommandSequence,
        at: LogTime,
        expires: LogTime,
    ) -> Command {
        Command {
            sequence,
            id: self.id.clone(),
            key: self.key.clone(),
            ack: self.ack,
            bytes: self.message.bytes(),
            queued: at,
            not_before: self.not_before,
            expires,
            lock_ms: self.limits.lock_ms,
            deliveries_max: self.limits.deliveries_max,
            keep_ms: self.limits.ended_ms,
            state: State::Queued,
            deliveries: 0,
            attempts: Vec::new(),
            remark: None,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Its message has 4 bytes, and it lives for a second. Its limits are small.
    pub(crate) fn new(id: &str) -> NewCommand {
        let limits = Limits {
            depth_max: 3,
            mailbox_bytes_max: 12,
            command_bytes_max: 8,
            ttl_ms_max: 1_000,
            lock_ms: 100,
            deliveries_max: 9,
            ended_max: 2,
            ended_ms: 9_000,
        };
        NewCommand {
            id: id.parse().expect("a legal id"),
            key: None,
            ack: Ack::None,
            expiry: Expiry::After { ms: 1_000 },
            not_before: None,
            message: Message("body".into()),
            limits,
        }
    }

    fn queued_at_500() -> Command {
        new("a").queued(CommandSequence::new(1), LogTime::new(500), LogTime::new(1_500))
    }

    #[test]
    fn a_command_may_live_for_the_longest_time_and_no_longer() {
        let expires =
            |ms| NewCommand { expiry: Expiry::After { ms }, ..new("a") }.expires(LogTime::new(5));
        assert_eq!([0, 1, 1_000, 1_001].map(|ms| expires(ms).is_ok()), [false, true, true, false]);
    }

    #[test]
    fn a_command_may_have_been_delivered_if_it_was_sent_or_is_older_than_a_restore() {
        let mut command = queued_at_500();
        let restores = [None, Some(499), Some(500)].map(|at| at.map(LogTime::new));
        assert_eq!(restores.map(|at| command.may_have_been_delivered(at)), [false, false, true]);
        for at in 0..12 {
            command.lock(None, DeliveryNumber::default(), None, LogTime::new(at));
        }
        assert!(command.may_have_been_delivered(None));
        assert_eq!(command.deliveries, 12);
        assert!(command.attempts.iter().map(|it| it.at.get()).eq(2..12), "it keeps the last ten");
    }

    #[test]
    fn a_command_is_from_the_future_if_the_log_has_not_reached_its_last_step() {
        let ended = State::Ended { ending: FinalStatus::Purged, at: LogTime::new(700) };
        let locked = State::Locked { until: LogTime::new(700) };
        for (state, step) in [(State::Queued, 500), (locked, 600), (ended, 700)] {
            let command = Command { state, ..queued_at_500() };
            let times = [step - 1, step, step + 1].map(LogTime::new);
            assert_eq!(times.map(|at| command.is_from_the_future(at)), [true, false, false]);
        }
    }

    #[test]
    fn a_schedule_moves_back_with_the_time_only_if_it_was_after_the_wrong_time() {
        for (not_before, expected) in
            [(499, (499, 1_499)), (500, (500, 1_500)), (501, (101, 1_100))]
        {
            let mut command =
                Command { not_before: Some(LogTime::new(not_before)), ..queued_at_500() };
            command.count_from(LogTime::new(100));
            let begin = command.not_before.expect("it is scheduled");
            assert_eq!((begin.get(), command.expires.get()), expected);
            assert_eq!(
                [LogTime::new(100), begin].map(|at| command.due(at)),
                [begin, command.expires]
            );
        }
    }

    #[test]
    fn a_sender_gets_feedback_for_the_endings_that_it_has_asked_for() {
        for (ack, name, expected) in [
            (Ack::None, None, [false, false]),
            (Ack::Positive, Some("positive"), [true, false]),
            (Ack::Negative, Some("negative"), [false, true]),
            (Ack::Full, Some("full"), [true, true]),
        ] {
            let asked =
                [FinalStatus::Completed, FinalStatus::Expired].map(|ending| ack.asks_for(ending));
            assert_eq!((ack.name(), asked), (name, expected));
        }
    }
}
