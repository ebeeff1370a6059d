//! The record of one mailbox: what back ends and the device did with its commands, and the outcome that the hub reports.
//!
//! An attempt without an answer is unknown. It may have been carried out, at any time.

use drover_core::mailbox::{FinalStatus, Settlement};

use super::Moment;

/// Everything that clients did with one mailbox.
#[derive(Debug, Clone, Default)]
pub struct MailboxHistory {
    pub device: String,
    pub sends: Vec<SendAttempt>,
    pub cancels: Vec<CancelAttempt>,
    /// When a client first cancelled all commands.
    pub purged: Option<Moment>,
    /// Connections that were accepted, oldest first.
    pub connections: Vec<Opened>,
    /// In the order in which the device saw them.
    pub deliveries: Vec<Delivery>,
}

/// One attempt to put a command into the mailbox. A command that is sent again is another attempt with the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendAttempt {
    pub command: String,
    pub key: Option<String>,
    pub begun: Moment,
    pub answer: SendAnswer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendAnswer {
    Accepted {
        at: Moment,
        sequence: u64,
        /// The hub already had this command.
        repeated: bool,
        /// Number of older commands with the same key that this one replaced.
        superseded: u32,
        /// By the hub's clock.
        expires_ms: u64,
        not_before_ms: Option<u64>,
    },
    /// Nothing was done.
    Refused,
    Unknown,
}

/// One attempt to take a command back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CancelAttempt {
    pub command: String,
    pub begun: Moment,
    pub answer: CancelAnswer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CancelAnswer {
    /// The hub will not deliver it again. It had delivered it this many times.
    Cancelled {
        at: Moment,
        deliveries: u32,
    },
    /// It had ended before.
    Ended {
        at: Moment,
    },
    /// Nothing was done.
    Refused,
    Unknown,
}

/// A connection that was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// Newer connections have higher numbers.
    pub number: u64,
    /// A moment before the first byte of the connection was sent.
    pub begun: Moment,
}

/// The device saw a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub command: String,
    pub connection: u64,
    /// The earliest time, by the hub's clock, at which the hub can have sent it.
    pub earliest_ms: u64,
    /// The latest such time.
    pub latest_ms: u64,
    /// The hub marked it as a repeated delivery.
    pub is_marked: bool,
    /// A lock may have expired or been abandoned during this connection, so the hub may have delivered the command out of its first order.
    pub may_be_relocked: bool,
    /// The device's answer on this connection.
    pub settled: Option<Settlement>,
    /// The hub has confirmed that it carried this answer out. Only AMQP tells a device that.
    pub is_confirmed: bool,
    /// When the device learned that the command had ended.
    pub ended: Option<Moment>,
}

/// The hub's state of a mailbox after the run: the feedback, which has each ended command once, and the commands that still wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ledger {
    pub ended: Vec<Ended>,
    pub waiting: Vec<String>,
}

/// A record of feedback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    pub command: String,
    pub ending: FinalStatus,
    /// By the hub's clock.
    pub at_ms: u64,
    pub deliveries: u32,
}
