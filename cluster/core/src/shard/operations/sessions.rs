//! Sessions of the broker: they begin with terms, outlive their connections, and end with their wills.
//!
//! The session of a back end is a hidden identity: a `Device` without a twin, which exists as long as the session does.

use minicbor::{Decode, Encode};

use super::{
    Connect, Connected, Create, DeviceChange, Disconnect, EndConnection, Facts, Mail, Operation,
};
use crate::broker::{BrokerWrite, Login, SessionState, Terms, isolation, session_deadline};
use crate::definitions::DeviceType;
use crate::device::{Authentication, Device, DeviceSpec, Sender, Status};
use crate::document::Object;
use crate::ids::{DeviceId, FamilyHash, GenerationId, LogTime, NodeId, SessionEpoch, ShardCount};
use crate::mutants::{Mutation, is_planted};
use crate::refusal::Refusal;
use crate::subject::Subject;

/// Connects to the broker. It resumes the session unless that has expired, is of a deleted user, or `connect` asks for a clean one.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Join {
    /// The credentials of a back end are in the definition of its user, and are not checked here.
    #[n(0)]
    pub connect: Connect,
    #[n(1)]
    pub terms: Terms,
    #[n(2)]
    pub shards: ShardCount,
}

impl Operation for Box<Join> {
    type Answer = Connected;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: self.terms.device_type.is_some(), ..self.connect.facts() }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Connected, Refusal> {
        let Join { connect, terms, shards } = &**self;
        if !subject.id.is_client() {
            subject.device()?.check_credentials(connect.credentials)?;
            let is_outdated = |name: &str| {
                (name, terms.is_isolated) != rights_in(subject.id, &subject.twin().tags)
            };
            if terms.device_type.as_deref().is_some_and(is_outdated) {
                return Err(Refusal::CredentialsChanged);
            }
        } else if subject.device().is_err() {
            subject.set_client(Some(client(subject.id, subject.stream.retired, subject.at)));
        }
        connect.check_not_overtaken(&subject.device()?.presence)?;
        // A login can come before the `RevokeLogin` of the former one.
        let logins = subject.session().and_then(|former| former.login).zip(terms.login);
        let is_foreign = logins.is_some_and(|(former, new)| former.origin != new.origin);
        if is_foreign || logins.is_some_and(|(former, new)| former.digest != new.digest) {
            subject.device_mut().presence.drop_will();
        }
        let had_will = subject.session().is_some_and(|former| former.will_delay_s.is_some());
        connect.end_interrupted(subject);
        let session_present = !connect.clean_session && !is_foreign && !subject.has_expired();
        if session_present {
            subject.publish_will_if_due();
        } else {
            subject.end_broker_session();
        }
        // The connection derives its channels from its filters.
        let connected = Connect { clean_session: true, ..connect.clone() }.open(subject);
        let Terms { ref will, will_delay_s, expiry_s, is_gateway, login, .. } = *terms;
        let will_delay_s = (!will.is_empty()).then_some(will_delay_s);
        let session = SessionState {
            shards: *shards,
            expiry_s,
            will_delay_s,
            is_gateway,
            login,
            postponed: None,
            failed_saves: None,
        };
        subject.device_mut().presence.session = Some(session);
        subject.remember_topics(terms.topics.as_ref());
        subject.stream.relays();
        if had_will || !will.is_empty() {
            subject.write_broker(BrokerWrite::Will(will.clone()));
        }
        Ok(Connected { session_present, ..connected })
    }
}

/// The tags from which a device has its rights at the broker.
fn rights_in<'a>(id: &DeviceId, tags: &'a Object) -> (&'a str, bool) {
    (DeviceType::named_in(tags), isolation::applies(id, tags))
}

fn client(id: &DeviceId, retired: u64, at: LogTime) -> Device {
    let spec = DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::None,
        tags: Object::new(),
        desired: Object::new(),
    };
    Device::new(id.clone(), GenerationId::default(), &spec, retired, at)
}

/// Ends what rests on a login whose user was changed or deleted: the connection and the will (S-8).
///
/// It changes nothing if the session has another login by now.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct RevokeLogin {
    #[n(0)]
    pub login: Login,
    /// The user was deleted, so the session ends, too.
    #[n(1)]
    pub is_deleted: bool,
}

impl Operation for RevokeLogin {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { mail: Mail::IfAnyWait, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if subject.session().is_none_or(|session| session.login != Some(self.login)) {
            return Ok(());
        }
        EndConnection.apply(subject)?;
        let presence = &mut subject.device_mut().presence;
        presence.drop_will();
        if let Some(session) = presence.session.as_mut().filter(|_| self.is_deleted) {
            session.expiry_s = 0;
        }
        subject.run_session_timer();
        Ok(())
    }
}

/// Registers a child for its gateway. It is refused once the gateway's connection or credential has ended (P4).
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct CreateChild {
    #[n(0)]
    pub gateway: Sender,
    #[n(1)]
    pub create: Create,
}

impl Operation for Box<CreateChild> {
    type Answer = Box<Device>;

    fn facts(&self) -> Facts<'_> {
        self.create.facts()
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Device>, Refusal> {
        subject.gateway()?.check_sender(self.gateway)?;
        self.create.apply(subject)
    }
}

/// Connects a child through its gateway. The child's changes are refused once that connection has ended (P4).
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct JoinChild {
    #[n(0)]
    pub gateway: SessionEpoch,
    #[n(1)]
    pub node: NodeId,
}

impl JoinChild {
    fn connect(self, child: &Device) -> Connect {
        let (credentials, node) = (child.etag, Some(self.node));
        // If an earlier connection of the gateway is still recorded, the child has not left. The gateway has its own events.
        let has_moved = child.presence.gateway.is_some_and(|former| former != self.gateway);
        let lost_at = child.presence.node.filter(|_| has_moved).map(|former| vec![former]);
        Connect {
            credentials,
            clean_session: true,
            node,
            model_id: None,
            will: None,
            lost_at,
            boots: None,
            known_epoch: None,
        }
    }
}

impl Operation for JoinChild {
    type Answer = Connected;

    fn facts(&self) -> Facts<'_> {
        Connect::FACTS
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Connected, Refusal> {
        subject.check_gateway(self.gateway)?;
        let connected = self.connect(subject.device()?).apply(subject)?;
        subject.device_mut().presence.gateway = Some(self.gateway);
        Ok(connected)
    }
}

/// Whether the change of a child must be checked against the connection of its gateway. The shell then loads that as the owner.
pub(crate) fn needs_gateway(id: &DeviceId, change: &DeviceChange) -> bool {
    let is_fenced =
        || change.facts().epoch.is_some() && !matches!(change, DeviceChange::Disconnect(_));
    id.is_child()
        && (matches!(change, DeviceChange::JoinChild(_) | DeviceChange::CreateChild(_))
            || is_fenced())
}

/// Ends a connection of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Leave {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub publish_will: bool,
    /// Replaces the expiry of the terms.
    #[n(2)]
    pub expiry_s: Option<u32>,
}

impl Operation for Leave {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Disconnect::facts_of(self.epoch, self.publish_will)
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        if let Some(session) = &mut subject.device_mut().presence.session {
            session.expiry_s = self.expiry_s.unwrap_or(session.expiry_s);
        }
        Disconnect { epoch: self.epoch, will: None, is_lost: self.publish_will }.apply(subject)
    }
}

/// Publishes the will and ends the session, as far as the log's time says that they are due.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct RunSessionTimer;

impl Operation for RunSessionTimer {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { will: true, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if subject.device()?.presence.live().is_none() {
            subject.run_session_timer();
        }
        Ok(())
    }
}

impl DeviceChange {
    /// Whether it applies to hidden identities. For all other changes they do not exist.
    pub(crate) fn is_for_clients(&self) -> bool {
        matches!(
            self,
            Self::Join(_)
                | Self::Publish(_)
                | Self::Leave(_)
                | Self::Interrupt(_)
                | Self::Disconnect(_)
                | Self::EndConnection(_)
                | Self::RunSessionTimer(_)
                | Self::RevokeLogin(_)
        )
    }
}

impl Subject<'_> {
    pub(crate) fn check_gateway(&self, epoch: SessionEpoch) -> Result<(), Refusal> {
        self.gateway()?.presence.check_live(epoch)
    }

    fn gateway(&self) -> Result<&Device, Refusal> {
        let missing = || Refusal::not_found(self.id.gateway().as_ref().unwrap_or(self.id));
        self.owner().ok_or_else(missing)
    }

    /// The connection and the will of a device have their rights from its type and its isolation, so a change ends both (S-6).
    pub(crate) fn revoke_former_rights(&mut self, former_tags: &Object) {
        if self.session().is_some()
            && rights_in(self.id, former_tags) != rights_in(self.id, &self.twin().tags)
        {
            self.device_mut().presence.drop_will();
            self.follow(vec![(self.id.clone(), EndConnection.into())]);
        }
    }

    /// Does what is due for a session without a connection.
    pub(super) fn run_session_timer(&mut self) {
        if !self.has_expired() {
            self.publish_will_if_due();
            return self.postpone_session_timer();
        }
        self.end_broker_session();
        if self.id.is_client() {
            let epoch = self.device_mut().presence.epoch;
            self.stream.retired = self.stream.retired.max(epoch.get());
            self.set_client(None);
        }
    }

    fn postpone_session_timer(&mut self) {
        let Some(session) = self.session() else { return };
        let postponed = Some(self.session_deadline(session.timer_s()));
        if self.device().is_ok_and(|device| device.presence.session_due() < postponed) {
            self.device_mut().presence.session = Some(SessionState { postponed, ..session });
        }
    }

    /// Ends the session, if there is one. A will that has waited is published now.
    pub(super) fn end_broker_session(&mut self) {
        if self.session().is_some() {
            self.publish_posts_of_will();
            self.device_mut().presence.session = None;
            self.write_broker(BrokerWrite::DropSession);
        }
    }

    fn session(&self) -> Option<SessionState> {
        self.device().ok()?.presence.session
    }

    /// When a timer of the session expires. A live connection is about to end.
    fn session_deadline(&self, seconds: u32) -> LogTime {
        let ended = self.device().ok().and_then(|device| device.presence.ended());
        let outages = self.stream.outages().of(FamilyHash::of(self.id));
        session_deadline(ended.unwrap_or(self.at), seconds, outages)
    }

    fn has_expired(&self) -> bool {
        self.session().is_none_or(|session| self.session_deadline(session.expiry_s) <= self.at)
    }

    fn publish_will_if_due(&mut self) {
        let with_will = self.session().filter(|session| session.will_delay_s.is_some());
        if with_will.is_some_and(|it| self.session_deadline(it.timer_s()) <= self.at) {
            self.publish_posts_of_will();
            self.write_broker(BrokerWrite::Will(Vec::new()));
        }
    }

    fn publish_posts_of_will(&mut self) {
        let Some(session) = self.session().filter(|it| it.will_delay_s.is_some()) else { return };
        self.device_mut().presence.drop_will();
        if self.has_restored_connection() {
            return;
        }
        let (will, account) = (self.take_broker().will, self.device_mut().account());
        self.post(&will, &account, session.shards);
        if is_planted(Mutation::WillTwice) {
            self.post(&will, &account, session.shards);
        }
    }
}
