//! Presence: which connection of a device is live. Take-over and fencing (P4).
//!
//! The epoch is raised and committed before a connection is accepted, and every change from a connection carries its epoch.
//! `device` and `shard` announce the changes of presence.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::broker::{OwnTopics, SessionState};
use crate::ids::{BootId, LogTime, NodeId, SessionEpoch};
use crate::mutants::{Mutation, is_planted};
use crate::refusal::Refusal;

/// Which connection is live, and what it has subscribed to.
///
/// Each connect raises `epoch`, and so does every change that ends a connection's right to send (disable, delete, new keys). A
/// change that carries another epoch is refused (P4, invariant I-22). Pings and idle time are not recorded.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct Presence {
    #[n(0)]
    pub epoch: SessionEpoch,
    /// When the connection of `epoch` began; `None` while the device is disconnected.
    #[n(1)]
    pub connected_since: Option<LogTime>,
    #[n(2)]
    pub changed: Option<LogTime>,
    /// When the device last connected, changed its subscriptions, reported properties, was sent a command or answered one.
    /// Telemetry is left out, because it would cost a write of the record: readers of a device add it from the stream.
    #[n(3)]
    pub active: Option<LogTime>,
    /// The node of the newest connection, for the history. To reach the connection, ask the shard's leader.
    #[n(4)]
    pub node: Option<NodeId>,
    /// Kept across connections unless the device asks for a clean session (Azure IoT Hub: MQTT support).
    #[n(5)]
    pub subscriptions: Subscriptions,
    /// Whether the live connection has a will. It can be large, so it has a record of its own.
    #[n(6)]
    pub has_will: bool,
    /// The session of the broker, which may outlive the connection.
    #[n(7)]
    pub session: Option<SessionState>,
    /// The connection of the gateway, if the newest connection of a child goes through it.
    #[n(8)]
    pub gateway: Option<SessionEpoch>,
    /// When the hub lost the live connection through no fault of the device.
    #[n(9)]
    pub interrupted: Option<LogTime>,
    /// The topics of the types with which it has logged in to the broker, or which have named it. They outlast those types.
    #[n(11)]
    pub topics: Option<OwnTopics>,
    /// The boot of `node` that has the newest connection.
    #[n(12)]
    pub boot: Option<BootId>,
}

/// The device's subscriptions, with the granted quality of service.
pub type Subscriptions = BTreeMap<Channel, Qos>;

/// The kinds of deliveries that a device may subscribe to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Channel {
    /// Cloud-to-device commands.
    #[n(0)]
    Commands,
    /// Answers to twin requests.
    #[n(1)]
    TwinResponses,
    /// Patches of the desired properties.
    #[n(2)]
    DesiredPatches,
    /// Direct methods.
    #[n(3)]
    Methods,
    /// Messages that a module gets from other modules through an edge gateway. The hub sends none, but SDKs subscribe to them
    /// anyway.
    #[n(4)]
    Inputs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Qos {
    #[n(0)]
    AtMostOnce,
    #[n(1)]
    AtLeastOnce,
}

impl Presence {
    /// Refuses a change that does not come from the live connection.
    pub(crate) fn check_live(&self, given: SessionEpoch) -> Result<(), Refusal> {
        let is_live = given == self.epoch && self.connected_since.is_some();
        if is_live || is_planted(Mutation::NoEpochCheck) {
            return Ok(());
        }
        Err(Refusal::StaleSession { given, current: self.epoch })
    }

    /// Whether the device is connected and has subscribed to `channel`.
    pub(crate) fn listens_to(&self, channel: Channel) -> bool {
        self.connected_since.is_some() && self.subscriptions.contains_key(&channel)
    }

    /// The connection that commands may go to.
    pub(crate) fn command_session(&self) -> Option<(SessionEpoch, Option<NodeId>)> {
        self.listens_to(Channel::Commands).then_some((self.epoch, self.node))
    }

    /// The connection that is live.
    pub(crate) fn live(&self) -> Option<SessionEpoch> {
        self.connected_since.map(|_| self.epoch)
    }

    /// When the last connection has ended. `None` while one is live.
    pub fn ended(&self) -> Option<LogTime> {
        self.changed.filter(|_| self.connected_since.is_none())
    }

    /// The time under which the timer of the broker's session is stored.
    pub(crate) fn session_due(&self) -> Option<LogTime> {
        let (session, ended) = (self.session?, self.ended()?);
        session.postponed.max(Some(session.due(ended)))
    }

    /// Drops the will of the broker's session. Its record goes with the session, or with the next will.
    pub(crate) fn drop_will(&mut self) {
        if let Some(session) = &mut self.session {
            session.will_delay_s = None;
        }
    }

    /// Raises the epoch, which ends the live connection. Returns the epoch of that connection.
    pub(crate) fn revoke(&mut self, at: LogTime) -> Option<SessionEpoch> {
        let former = self.end(at);
        self.drop_will();
        self.epoch = self.epoch.next();
        former
    }

    /// Makes a new connection the live one. Returns the epoch of the former one.
    pub(crate) fn connect(
        &mut self,
        clean_session: bool,
        node: Option<NodeId>,
        at: LogTime,
    ) -> Option<SessionEpoch> {
        let former = self.revoke(at);
        self.node = node;
        self.gateway = None;
        self.connected_since = Some(at);
        self.changed = Some(at);
        self.active = Some(at);
        if clean_session {
            self.subscriptions.clear();
        }
        former
    }

    /// The device is disconnected; the epoch stays. Returns the epoch of the connection that was live.
    pub(crate) fn end(&mut self, at: LogTime) -> Option<SessionEpoch> {
        self.connected_since.take()?;
        self.has_will = false;
        self.interrupted = None;
        self.changed = Some(at);
        Some(self.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connected() -> Presence {
        let mut presence = Presence::default();
        presence.connect(false, None, LogTime::new(1));
        presence
    }

    #[test]
    fn only_the_newest_connection_is_live() {
        let mut presence = connected();
        let first = presence.epoch;
        assert_eq!(presence.connect(false, None, LogTime::new(2)), Some(first));
        let current = presence.epoch;
        assert_eq!(
            presence.check_live(first),
            Err(Refusal::StaleSession { given: first, current })
        );
        assert_eq!(presence.check_live(current), Ok(()));
    }

    #[test]
    fn nobody_is_live_after_the_end() {
        let mut presence = connected();
        let epoch = presence.epoch;
        assert_eq!(presence.ended(), None);
        assert_eq!(presence.end(LogTime::new(2)), Some(epoch));
        assert_eq!(presence.end(LogTime::new(3)), None);
        presence.check_live(epoch).expect_err("it has ended");
        assert_eq!(presence.ended(), Some(LogTime::new(2)));
        assert_eq!(presence.active, Some(LogTime::new(1)), "an end is nothing that a device does");
    }

    #[test]
    fn subscriptions_outlive_a_connection_but_not_a_clean_one() {
        let mut presence = connected();
        presence.subscriptions.insert(Channel::DesiredPatches, Qos::AtLeastOnce);
        presence.end(LogTime::new(2));
        assert!(!presence.listens_to(Channel::DesiredPatches), "nobody is there to listen");
        presence.connect(false, None, LogTime::new(3));
        assert!(presence.listens_to(Channel::DesiredPatches));
        presence.connect(true, None, LogTime::new(4));
        assert!(!presence.listens_to(Channel::DesiredPatches));
    }
}
