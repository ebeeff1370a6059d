//! Registration: creating, updating and deleting devices and modules.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::{Facts, Mail, Operation};
use crate::alarm::{Alarms, hub};
use crate::broker::{BrokerWrite, OwnTopics};
use crate::deletion::{self, Deletion, DeletionStamp};
use crate::device::{Authentication, Condition, Device, DeviceSpec, Revoked, Status, check_etag};
use crate::event::Event;
use crate::ids::{DeviceId, Etag, GenerationId, LogTime, SessionEpoch};
use crate::mailbox;
use crate::module;
use crate::provisioning::{Assignment, EnrollmentName, Registration};
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::shard::packed_twin::PackedTwin;
use crate::subject::Subject;
use crate::twin::Twin;
use crate::upload::Uploads;

/// Registers it, with an initial twin. A module takes the status of its device, not the given one.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Create {
    #[n(0)]
    pub generation: GenerationId,
    #[n(1)]
    pub spec: DeviceSpec,
}

/// Replaces the fields of an identity that a back end may set. Absent fields stay. New keys or `Disabled` end the live connection
/// (the epoch rises). A device's modules share its status.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Update {
    #[n(0)]
    pub if_match: Condition,
    #[n(1)]
    pub status: Option<Status>,
    #[cbor(n(2), with = "crate::encoding::nested_option")]
    pub status_reason: Option<Option<String>>,
    #[n(3)]
    pub authentication: Option<Authentication>,
}

/// Removes it with its twin and its modules, and keeps a [`Deletion`]. Its messages stay in the stream until retention removes them.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Delete {
    #[n(0)]
    pub if_match: Condition,
    /// The enrollment group that its key is derived from. An imported device belongs to it before its first registration.
    #[n(1)]
    pub group: Option<String>,
    /// `None`: a back end has asked for it.
    #[n(2)]
    pub cause: Option<DeleteCause>,
    /// The topics that the device's type gives to it now. Apply adds those that the device remembers.
    #[n(3)]
    pub topics: Option<OwnTopics>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum DeleteCause {
    /// The module's device, which had this generation, was deleted.
    #[n(0)]
    Device(#[n(0)] GenerationId),
    /// The device has moved to another hub, so nothing is kept.
    #[n(1)]
    Moved,
}

impl Delete {
    pub const fn new(if_match: Condition) -> Self {
        Self { if_match, group: None, cause: None, topics: None }
    }

    pub(crate) const fn because(cause: DeleteCause) -> Self {
        Self { if_match: Condition::Any, group: None, cause: Some(cause), topics: None }
    }

    fn keep(&self, subject: &mut Subject<'_>, device: Device, has_revoked: bool) {
        let owner = match self.cause {
            None => subject.owner().map(|owner| owner.generation),
            Some(DeleteCause::Device(generation)) => Some(generation),
            Some(DeleteCause::Moved) => return,
        };
        let alarms = subject.alarms().into_iter().flat_map(Alarms::values);
        let alarms: Vec<_> = alarms.filter_map(|alarm| alarm.after_deletion(subject.at)).collect();
        let deletion = Deletion {
            stamp: DeletionStamp { at: subject.at, offset: subject.stream.next },
            device,
            twin: PackedTwin::new(subject.twin().clone()),
            owner,
            is_with_device: self.cause.is_some(),
            has_revoked,
            former: subject.take_former(),
            successor: None,
            alarms: (!alarms.is_empty()).then_some(alarms),
        };
        subject.change_deletions(|all| all.push(deletion));
    }

    fn membership(&self, id: &DeviceId, at: LogTime) -> Option<Box<Registration>> {
        Some(Box::new(Registration {
            enrollment: EnrollmentName { name: self.group.clone()?, is_group: true },
            id: id.as_str().parse().ok()?,
            created: at,
            updated: at,
            latest: Assignment::Initial,
            hub: None,
            certified_key: None,
            is_revoked: false,
        }))
    }
}

impl Operation for Create {
    type Answer = Box<Device>;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, registers: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Device>, Refusal> {
        let Subject { id, at, .. } = *subject;
        if subject.device().is_ok() {
            return Err(already_exists(id));
        }
        if id.as_str() == hub::ID {
            return Err(Refusal::ReservedId { device: id.clone() });
        }
        let status = match module::name(id) {
            None => self.spec.status,
            Some(_) => module::admit(subject.owner(), id)?,
        };
        let retired = subject.stream.retired;
        let etag = Etag::new(retired).next();
        let twin = Twin::new(etag, &self.spec.tags, &self.spec.desired, at)?;
        let device = Device::new(id.clone(), self.generation, &self.spec, retired, at);
        let device = Device { status, ..device };
        subject.change_deletions(deletion::note_reuse);
        subject.add(device.clone(), twin);
        Ok(Box::new(device))
    }
}

pub(super) fn already_exists(id: &DeviceId) -> Refusal {
    if id.is_module() {
        return Refusal::ModuleAlreadyExists { module: id.clone() };
    }
    Refusal::DeviceAlreadyExists { device: id.clone() }
}

impl Device {
    /// A back end's change of the identity. New credentials and `Disabled` end the live connection and the open uploads.
    pub(crate) fn update(&mut self, update: &Update, at: LogTime) -> Revoked {
        let mut revokes = false;
        if let Some(status) = update.status.filter(|status| *status != self.status) {
            self.status = status;
            self.status_updated = at;
            revokes |= status == Status::Disabled;
        }
        if let Some(reason) = &update.status_reason {
            self.status_reason.clone_from(reason);
        }
        if let Some(given) =
            update.authentication.as_ref().filter(|given| **given != self.authentication)
        {
            self.authentication = given.clone();
            revokes = true;
            if let Some(registration) = &mut self.registration {
                registration.revoke();
            }
        }
        self.etag = self.etag.next();
        if !revokes {
            return Revoked::No;
        }
        self.uploads = Uploads::default();
        Revoked::Yes { former: self.presence.revoke(at) }
    }
}

impl Operation for Update {
    type Answer = Box<Device>;

    fn facts(&self) -> Facts<'_> {
        Facts { mail: Mail::IfAnyWait, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Device>, Refusal> {
        let former = subject.device()?;
        check_etag(self.if_match, former.etag)?;
        let (at, status) = (subject.at, former.status);
        let device = subject.device_mut();
        let revoked = device.update(self, at);
        let device = device.clone();
        subject.stream.count_status(&device.id, Some(status), Some(device.status));
        if device.status != status {
            subject.follow(module::updated_with(&device));
        }
        if let Revoked::Yes { former } = revoked {
            subject.end_sessions(former);
        }
        let status_reason = device.status_reason.clone();
        subject.notify(Event::Updated { status: device.status, status_reason });
        Ok(Box::new(device))
    }
}

impl Operation for Delete {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let (mail, frees_room) = (Mail::IfAny, true);
        Facts {
            twin: true,
            alarms: true,
            registers: true,
            remote: true,
            frees_room,
            mail,
            ..Facts::NONE
        }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let Subject { id, at, .. } = *subject;
        check_etag(self.if_match, subject.device()?.etag)?;
        let former = subject.device_mut().presence.revoke(at);
        subject.forgo_all_on_clear();
        subject.end_called_alarms();
        let device = subject.device_mut().clone();
        let twin = subject.twin().clone();
        subject.stream.retire(&device, &twin);
        subject.end_sessions(former);
        let last_topics = subject.drop_retained(self.topics.as_ref());
        subject.notify(Event::Deleted(Arc::new(Twin { last_topics, ..twin })));
        let cause = self.cause.unwrap_or(DeleteCause::Device(device.generation));
        subject.follow(module::deleted_with(&device, cause));
        if let Some(module) = module::name(id) {
            subject.change_owner(|owner| owner.modules.remove(&module));
        }
        // The mailbox is deleted without feedback, as in Azure IoT Hub.
        let forgotten = subject.take_commands().map(|commands| {
            let commands = commands.loaded.into_values();
            commands.map(|command| (command.sequence, command.id)).collect()
        });
        let due_before = device.mailbox.due;
        let writes = |forgotten| mailbox::Writes { forgotten, due_before, ..Default::default() };
        subject.applied.mailbox = forgotten.map(writes);
        // The group would admit the device again. An individual enrollment can be deleted along with its device.
        let registration = device.registration.clone().or_else(|| self.membership(id, at));
        let registration = registration.filter(|it| it.enrollment.is_group);
        self.keep(subject, device, registration.is_some());
        if subject.alarms().is_ok_and(|alarms| !alarms.is_empty()) {
            subject.alarms_mut().clear();
        }
        if let Some(mut registration) = registration {
            registration.revoke();
            subject.set_remote(Some(*registration));
        }
        if subject.stream.broker.is_some() {
            subject.write_broker(BrokerWrite::DropSession);
        }
        subject.register(None);
        Ok(())
    }
}

impl Subject<'_> {
    /// Adds an identity to the registry.
    pub(super) fn add(&mut self, device: Device, twin: Twin) {
        if device.asset.is_none() {
            self.stream.count_status(self.id, None, Some(device.status));
        }
        let initial = Arc::new(twin.clone());
        self.register(Some((device, twin)));
        if let Some(module) = module::name(self.id) {
            self.change_owner(|owner| owner.modules.insert(module));
        }
        self.notify(Event::Created(initial));
    }

    /// Ends all connections of the device. `former` is the one that was live, if any.
    pub(crate) fn end_sessions(&mut self, former: Option<SessionEpoch>) {
        let live = self.device_mut().presence.epoch;
        self.tell([Effect::EndSessions { device: self.id.clone(), live }]);
        if let Some(epoch) = former {
            self.notify(Event::Disconnected { epoch });
        }
    }
}
