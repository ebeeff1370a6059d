//! A device registers by itself: it is created, brought in line with its enrollment, or noted as a device of another hub.

use minicbor::{Decode, Encode};

use super::registration::{Create, Delete, DeleteCause, Update};
use super::{Facts, Mail, Operation, UpdateTwin, properties};
use crate::device::{Condition, Device, DeviceSpec, Status, check_etag};
use crate::document::{Object, difference};
use crate::ids::{Etag, GenerationId, LogTime};
use crate::provisioning::{Assignment, EnrollmentName, Registration, RegistrationId};
use crate::refusal::Refusal;
use crate::subject::Subject;
use crate::twin::{Twin, TwinUpdate};

/// The device that registers, whichever hub it is assigned to.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Registrant {
    #[n(0)]
    pub id: RegistrationId,
    #[n(1)]
    pub enrollment: EnrollmentName,
    /// See [`Registration::certified_key`].
    #[n(2)]
    pub certified_key: Option<String>,
    /// The registration that the caller has based its decision on. The etag 0 stands for none.
    #[n(3)]
    pub if_match: Condition,
}

/// Registers the device at this hub, and answers it. A device that is there already gets the credentials of `spec`, because it has
/// just proved them, if [`EnrollmentName::may_have`] it. A disabled device is refused: only a back end enables it again.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Provision {
    #[n(0)]
    pub generation: GenerationId,
    #[n(1)]
    pub registrant: Registrant,
    #[n(2)]
    pub spec: DeviceSpec,
    #[n(3)]
    pub again: Reprovisioning,
    /// The reported properties of a device that comes from another hub with its twin. The rest of the twin is in `spec`.
    #[n(4)]
    pub migrated: Option<Object>,
}

/// Notes that a linked hub has the device. If it was registered at this hub, it is deleted here.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct AssignElsewhere {
    #[n(0)]
    pub registrant: Registrant,
    #[n(1)]
    pub hub: String,
    #[n(2)]
    pub latest: Assignment,
    /// The twin that was copied from here. If a back end has changed it since, the device stays, so that the change is not lost.
    #[n(3)]
    pub twin: Condition,
}

/// Deletes the registration. The device stays at its hub, and is allocated anew when it registers again.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ForgetRegistration {
    #[n(0)]
    pub if_match: Condition,
}

/// The treatment of a device that registers again (Azure: reprovisioning policies).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Reprovisioning {
    /// It keeps its twin.
    #[default]
    #[n(0)]
    Keep,
    /// Its twin becomes that of a new device: tags and desired properties of the enrollment, nothing reported. Versions continue.
    #[n(1)]
    Reset,
    /// Nothing changes. The device is told what it was told first.
    #[n(2)]
    Never,
}

impl Registrant {
    fn check(&self, subject: &Subject<'_>) -> Result<(), Refusal> {
        check_etag(self.if_match, subject.registration().map_or(Etag::new(0), Registration::etag))
    }

    fn registration(&self, subject: &Subject<'_>, latest: Assignment) -> Registration {
        let (at, known) = (subject.at, subject.registration());
        let later =
            |known: &Registration| at.max(LogTime::new(known.updated.get().saturating_add(1)));
        Registration {
            id: self.id.clone(),
            enrollment: self.enrollment.clone(),
            created: known.map_or(at, |known| known.created),
            // It serves as the etag, so it also differs within one millisecond.
            updated: known.map_or(at, later),
            latest,
            hub: None,
            certified_key: self.certified_key.clone(),
            is_revoked: false,
        }
    }
}

impl Operation for Box<Provision> {
    type Answer = Box<Device>;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, registers: true, remote: true, mail: Mail::IfAnyWait, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Device>, Refusal> {
        self.check(subject)?;
        let latest = match subject.registration().filter(|known| !known.is_revoked) {
            _ if self.migrated.is_some() => Assignment::Migrated,
            Some(_) if self.again == Reprovisioning::Reset => Assignment::Reset,
            Some(known) if known.hub.is_none() => Assignment::Repeated,
            Some(_) | None => Assignment::Initial,
        };
        let registration = self.registrant.registration(subject, latest);
        match subject.device() {
            Ok(known) if latest == Assignment::Repeated && self.again == Reprovisioning::Never => {
                return Ok(Box::new(known.clone()));
            }
            Ok(_) => self.update(subject, latest)?,
            Err(_) => self.create(subject)?,
        }
        subject.set_remote(None);
        let device = subject.device_mut();
        device.registration = Some(Box::new(registration));
        Ok(Box::new(device.clone()))
    }
}

impl Provision {
    fn check(&self, subject: &Subject<'_>) -> Result<(), Refusal> {
        self.registrant.check(subject)?;
        if let Some(reported) = &self.migrated {
            // They are written last, when a refusal would come too late.
            let (empty, at) = (Object::new(), subject.at);
            Twin::new(Etag::new(1), &empty, &empty, at)?.report(None, reported, at)?;
        }
        let is_same =
            subject.device().is_ok_and(|known| known.authentication == self.spec.authentication);
        if let Some(registration) = subject.registration() {
            registration.check_revocation(&self.registrant.enrollment, is_same)?;
        }
        let Ok(known) = subject.device() else { return Ok(()) };
        if known.status == Status::Disabled {
            return Err(Refusal::DeviceDisabled { device: subject.id.clone() });
        }
        if !self.registrant.enrollment.may_have(known.registration.as_deref(), is_same) {
            return Err(Refusal::DeviceAlreadyExists { device: subject.id.clone() });
        }
        Ok(())
    }

    fn create(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        Create { generation: self.generation, spec: self.spec.clone() }.apply(subject)?;
        self.migrated.iter().try_for_each(|all| properties::report(subject, None, all).map(drop))
    }

    fn update(&self, subject: &mut Subject<'_>, latest: Assignment) -> Result<(), Refusal> {
        if matches!(latest, Assignment::Reset | Assignment::Migrated) {
            self.replace_twin(subject)?;
        }
        if subject.device()?.authentication != self.spec.authentication {
            let authentication = Some(self.spec.authentication.clone());
            let (if_match, status, status_reason) = (Condition::Any, None, None);
            Update { if_match, status, status_reason, authentication }.apply(subject)?;
        }
        Ok(())
    }

    fn replace_twin(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let (tags, desired) = (self.spec.tags.clone(), self.spec.desired.clone());
        let update = UpdateTwin::merge(Some(tags), Some(desired));
        UpdateTwin { mode: TwinUpdate::Replace, ..update }.apply(subject)?;
        // In two steps, because one patch for both could exceed the limit of a patch.
        let nothing = difference(&subject.twin().reported.properties, &Object::new());
        properties::report(subject, None, &nothing)?;
        self.migrated.iter().try_for_each(|all| properties::report(subject, None, all).map(drop))
    }
}

static DELETE: Delete = Delete::because(DeleteCause::Moved);

impl Operation for AssignElsewhere {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { frees_room: false, ..DELETE.facts() }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        self.registrant.check(subject)?;
        let hub = Some(self.hub.clone());
        let registration =
            Registration { hub, ..self.registrant.registration(subject, self.latest) };
        // A device that a back end has created here only has the same id.
        if let Some(known) = subject.device().ok().filter(|known| known.registration.is_some()) {
            if known.status == Status::Disabled {
                return Err(Refusal::DeviceDisabled { device: subject.id.clone() });
            }
            check_etag(self.twin, subject.twin().etag)?;
            DELETE.apply(subject)?;
        }
        subject.set_remote(Some(registration));
        Ok(())
    }
}

impl Operation for ForgetRegistration {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { remote: true, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let none = || Refusal::RegistrationNotFound { id: subject.id.to_string() };
        let known = subject.registration().ok_or_else(none)?;
        check_etag(self.if_match, known.etag())?;
        if known.hub.is_none() && subject.device().is_ok() {
            subject.device_mut().registration = None;
        }
        subject.set_remote(None);
        Ok(())
    }
}
