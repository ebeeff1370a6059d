//! Operations on a device's connection: connect, subscribe, unsubscribe, disconnect.

use minicbor::{Decode, Encode};

use super::{Activity, Facts, Mail, Operation};
use crate::device::{Channel, Presence, Subscriptions};
use crate::event::Event;
use crate::ids::{BootId, Etag, LogTime, NodeId, SessionEpoch};
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::shard::payload::Message;
use crate::subject::Subject;

/// Raises the epoch and makes this the live connection. `credentials` is the etag of the identity that the credential was checked
/// against: if the identity has changed since, the connect is refused.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Connect {
    #[n(0)]
    pub credentials: Etag,
    #[n(1)]
    pub clean_session: bool,
    /// The node of the connection.
    #[n(2)]
    pub node: Option<NodeId>,
    /// The digital-twin model that the device claims to implement.
    #[n(3)]
    pub model_id: Option<Box<str>>,
    /// Published if this connection is lost or replaced. A revocation drops it (S-8).
    #[n(4)]
    pub will: Option<Message>,
    /// Nodes that cannot have a connection of the device. If the record shows one there, the hub has lost it: see [`Interrupt`].
    #[n(5)]
    pub lost_at: Option<Vec<NodeId>>,
    /// The device's epoch as the node knew it. The connect is refused if a connection of another epoch is live at another node.
    /// `None`: it replaces any connection.
    #[n(6)]
    pub known_epoch: Option<SessionEpoch>,
    /// The present boot of `node`, and of nodes that may have restarted. A connection of another boot is lost.
    #[n(7)]
    pub boots: Option<Vec<(NodeId, BootId)>>,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Connected {
    #[n(0)]
    pub epoch: SessionEpoch,
    /// Stored subscriptions were found.
    #[n(1)]
    pub session_present: bool,
    #[n(2)]
    pub subscriptions: Subscriptions,
}

/// Returns all subscriptions as they are now.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Subscribe {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub subscriptions: Subscriptions,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Unsubscribe {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub channels: Vec<Channel>,
}

/// The connection of `epoch` has ended. `will` is appended to the stream if it was the live one.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Disconnect {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub will: Option<Message>,
    /// The session was not closed, for example because its node has failed. Publishes the will that was stored by [`Connect`].
    #[n(2)]
    pub is_lost: bool,
}

/// The hub has lost or closed the connection through no fault of the device. It counts as live until the leader ends it after a
/// grace period. A connection that replaces it before then causes neither its will nor the event of its end (P12).
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Interrupt {
    #[n(0)]
    pub epoch: SessionEpoch,
    /// Withdraws the interruption of this time instead, because the connection has survived it.
    #[n(1)]
    pub survived: Option<LogTime>,
}

impl Operation for Interrupt {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        let at = subject.at;
        let mark = &mut subject.device_mut().presence.interrupted;
        *mark = match self.survived {
            Some(survived) => mark.filter(|since| *since != survived),
            None => Some(at),
        };
        Ok(())
    }
}

impl Operation for Connect {
    type Answer = Connected;

    fn facts(&self) -> Facts<'_> {
        Self::FACTS
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Connected, Refusal> {
        subject.device()?.check_credentials(self.credentials)?;
        self.check_not_overtaken(&subject.device()?.presence)?;
        self.end_interrupted(subject);
        subject.end_broker_session();
        Ok(self.open(subject))
    }
}

impl Connect {
    pub(super) const FACTS: Facts<'static> = Facts {
        connects: true,
        will: true,
        mail: Mail::IfAnyWait,
        activity: Activity::Always,
        ..Facts::NONE
    };

    /// Refuses a login that may be older than the live connection (decision 99). The logins of one node arrive in order.
    pub(super) fn check_not_overtaken(&self, presence: &Presence) -> Result<(), Refusal> {
        let is_elsewhere = presence.node != self.node && !self.is_lost(presence);
        match self.known_epoch.zip(presence.live()) {
            Some((given, current)) if is_elsewhere && given != current => {
                Err(Refusal::StaleSession { given, current })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the hub has lost the recorded connection.
    fn is_lost(&self, presence: &Presence) -> bool {
        presence.interrupted.is_some()
            || self.lost_at.iter().flatten().any(|node| presence.node == Some(*node))
            || self.boot_of(presence.node).zip(presence.boot).is_some_and(|(now, then)| now != then)
    }

    fn boot_of(&self, node: Option<NodeId>) -> Option<BootId> {
        self.boots.iter().flatten().find(|(of, _)| Some(*of) == node).map(|(_, boot)| *boot)
    }

    /// Ends the live connection without its will and its event, if the hub has lost it.
    pub(super) fn end_interrupted(&self, subject: &mut Subject<'_>) {
        let at = subject.at;
        let presence = &mut subject.device_mut().presence;
        if self.is_lost(presence) && presence.end(at).is_some() {
            presence.drop_will();
        }
    }

    pub(super) fn open(&self, subject: &mut Subject<'_>) -> Connected {
        subject.publish_will();
        let (at, node) = (subject.at, self.node);
        subject.device_mut().model_id.clone_from(&self.model_id);
        let floor = subject.stream.restore().map_or(0, |it| it.device_floor().0);
        let presence = &mut subject.device_mut().presence;
        let former = presence.connect(self.clean_session, node, at);
        presence.boot = self.boot_of(node);
        // Receivers order connection events by their epochs, and may have seen later ones before a restore.
        presence.epoch = presence.epoch.max(SessionEpoch::new(floor));
        let (epoch, subscriptions) = (presence.epoch, presence.subscriptions.clone());
        subject.set_will(self.will.clone());
        subject.end_sessions(former);
        subject.notify(Event::Connected { epoch, node });
        subject.say_if_reachable();
        Connected { epoch, session_present: !subscriptions.is_empty(), subscriptions }
    }
}

impl Operation for Subscribe {
    type Answer = Subscriptions;

    fn facts(&self) -> Facts<'_> {
        let (mail, activity) = (Mail::IfAnyWait, Activity::Always);
        Facts { epoch: Some(self.epoch), mail, activity, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Subscriptions, Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        let subscriptions = &mut subject.device_mut().presence.subscriptions;
        subscriptions.extend(&self.subscriptions);
        let subscriptions = subscriptions.clone();
        subject.say_if_reachable();
        Ok(subscriptions)
    }
}

impl Operation for Unsubscribe {
    type Answer = Subscriptions;

    fn facts(&self) -> Facts<'_> {
        Facts { epoch: Some(self.epoch), activity: Activity::Always, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Subscriptions, Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        let subscriptions = &mut subject.device_mut().presence.subscriptions;
        subscriptions.retain(|channel, _| !self.channels.contains(channel));
        Ok(subscriptions.clone())
    }
}

impl Disconnect {
    pub(super) fn facts_of(epoch: SessionEpoch, will: bool) -> Facts<'static> {
        Facts { epoch: Some(epoch), frees_room: true, will, mail: Mail::IfAnyWait, ..Facts::NONE }
    }
}

impl Operation for Disconnect {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { frees_room: self.will.is_none(), ..Self::facts_of(self.epoch, self.is_lost) }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        if self.is_lost {
            subject.publish_will();
        } else {
            subject.device_mut().presence.drop_will();
        }
        let at = subject.at;
        let former = subject.device_mut().presence.end(at);
        subject.append(self.will.as_slice());
        subject.run_session_timer();
        if let Some(epoch) = former {
            subject.notify(Event::Disconnected { epoch });
        }
        Ok(())
    }
}

impl Subject<'_> {
    fn say_if_reachable(&mut self) {
        let presence = &self.device_mut().presence;
        let (epoch, listens) = (presence.epoch, presence.listens_to(Channel::Methods));
        if listens {
            self.tell([Effect::Reachable { device: self.id.clone(), epoch }]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_live_connection_at_another_node_refuses_a_login() {
        let [own, other] = [1, 2].map(|number| NodeId::new(number, 0));
        let (mut live, at) = (Presence::default(), LogTime::new(1));
        let given = live.epoch;
        live.connect(false, Some(other), at);
        let current = live.epoch;
        let late = Connect {
            credentials: Etag::new(1),
            clean_session: false,
            node: Some(own),
            model_id: None,
            will: None,
            lost_at: None,
            boots: None,
            known_epoch: Some(given),
        };
        assert_eq!(late.check_not_overtaken(&live), Err(Refusal::StaleSession { given, current }));
        for login in [
            Connect { known_epoch: Some(current), ..late.clone() },
            Connect { known_epoch: None, ..late.clone() },
            Connect { node: Some(other), ..late.clone() },
            Connect { lost_at: Some(vec![other]), ..late.clone() },
        ] {
            assert_eq!(login.check_not_overtaken(&live), Ok(()), "{login:?}");
        }
        let interrupted = Presence { interrupted: Some(at), ..live.clone() };
        assert_eq!(late.check_not_overtaken(&interrupted), Ok(()));
        live.end(at);
        assert_eq!(late.check_not_overtaken(&live), Ok(()));
    }
}
