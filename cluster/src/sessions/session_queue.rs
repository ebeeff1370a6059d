//! One open session on its node: which deliveries enter its queue, and in which order.
//!
//! A desired patch that skips a version ends the session, because the device must read its twin again. A command that skips a
//! delivery is dropped, and sent again together with the missing ones. A full queue ends the session, too: the queue is dropped,
//! which its connection sees as the end.

use drover_core::delivery::{Delivery, EndReason, SentCommand};
use drover_core::ids::{DeliveryNumber, SessionEpoch, Version};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::overload::flow_control::LAG;

#[derive(Debug)]
pub(crate) struct SessionQueue {
    pub(crate) epoch: SessionEpoch,
    deliveries: mpsc::Sender<Box<Delivery>>,
    /// The newest desired version that was put into the queue.
    sent: Option<Version>,
    /// The newest desired version that the device was sent or has read.
    pub(crate) seen: Option<Version>,
    /// The newest delivery from the mailbox that was put into the queue.
    pub(crate) commands: DeliveryNumber,
    /// When its login began.
    pub(crate) opened: Instant,
    /// When the hub last kept the device waiting.
    pub(crate) late: Option<Instant>,
}

/// What happens to a session after a delivery.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Stays,
    /// It stays, but lacks a delivery from its mailbox.
    IsBehind,
    /// It stays, but the delivery was refused and is lost.
    Refuses,
    Ended,
}

impl SessionQueue {
    /// A session without any deliveries yet.
    pub(crate) fn new(
        epoch: SessionEpoch,
        deliveries: mpsc::Sender<Box<Delivery>>,
        opened: Instant,
    ) -> Self {
        let commands = DeliveryNumber::default();
        Self { epoch, deliveries, sent: None, seen: None, commands, opened, late: None }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.late.is_some_and(|at| at.elapsed() < LAG)
    }

    pub(crate) fn take(&mut self, delivery: Delivery) -> Next {
        match delivery {
            Delivery::End(reason) => self.end(reason),
            Delivery::Desired { version, patch } => self.desired(version, patch),
            Delivery::Command(sent) => self.command(sent),
            Delivery::Call(call) => {
                match self.deliveries.try_send(Box::new(Delivery::Call(call))) {
                    Ok(()) => Next::Stays,
                    Err(_) => Next::Refuses,
                }
            }
        }
    }

    /// If the queue is full, dropping its sender tells the connection.
    pub(crate) fn end(&mut self, reason: EndReason) -> Next {
        drop(self.deliveries.try_send(Box::new(Delivery::End(reason))));
        Next::Ended
    }

    fn desired(&mut self, version: Version, patch: drover_core::document::Object) -> Next {
        if self.sent.is_some_and(|sent| version <= sent) {
            // Receivers expect repeats.
            return Next::Stays;
        }
        if self.seen.is_some_and(|seen| version > seen.next()) {
            return self.end(EndReason::Gap);
        }
        if self.deliveries.try_send(Box::new(Delivery::Desired { version, patch })).is_err() {
            return self.end(EndReason::Gap);
        }
        self.sent = Some(version);
        self.seen = self.seen.max(self.sent);
        Next::Stays
    }

    fn command(&mut self, sent: Box<SentCommand>) -> Next {
        let number = sent.number;
        if number <= self.commands {
            // Receivers expect repeats.
            return Next::Stays;
        }
        if sent.follows > self.commands {
            return Next::IsBehind;
        }
        if self.deliveries.try_send(Box::new(Delivery::Command(sent))).is_err() {
            return self.end(EndReason::Gap);
        }
        self.commands = number;
        Next::Stays
    }
}

/// Limit of deliveries that wait for a connection. Beyond it, the connection is too slow and is ended.
pub const DELIVERIES_MAX: usize = 32;
