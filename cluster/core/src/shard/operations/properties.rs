//! Writes of the twin: devices report properties, back ends set tags and desired properties.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::{Activity, Facts, Operation, firmware};
use crate::broker::isolation;
use crate::device::{Channel, Condition, Sender, check_etag};
use crate::document::Object;
use crate::event::{Event, TwinChange, Written};
use crate::ids::Version;
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::subject::Subject;
use crate::twin::{Twin, TwinUpdate};

/// The device reports its state. `expected` is a condition on the reported version. Returns the new one.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct PatchReported {
    #[n(0)]
    pub sender: Sender,
    #[n(1)]
    pub expected: Option<Version>,
    #[n(2)]
    pub patch: Object,
}

/// A back end changes tags and desired properties: merges the given parts, or replaces both sections. Returns the new twin.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct UpdateTwin {
    #[n(0)]
    pub if_match: Condition,
    #[n(1)]
    pub expected_desired: Option<Version>,
    #[n(2)]
    pub mode: TwinUpdate,
    #[n(3)]
    pub tags: Option<Object>,
    #[n(4)]
    pub desired: Option<Object>,
}

/// The result of a device's patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Patched {
    /// The new version of the reported properties.
    #[n(0)]
    pub version: Version,
    /// Each patch rewrites the whole twin. This is its [size](Twin::json_size).
    #[n(1)]
    pub twin_bytes: u64,
}

impl Operation for PatchReported {
    type Answer = Patched;

    fn facts(&self) -> Facts<'_> {
        let (epoch, activity) = (self.sender.epoch(), Activity::Always);
        Facts { twin: true, epoch, activity, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Patched, Refusal> {
        subject.device()?.check_sender(self.sender)?;
        let version = report(subject, self.expected, &self.patch)?;
        firmware::hear(subject, &self.patch);
        Ok(Patched { version, twin_bytes: subject.twin().json_size() })
    }
}

/// Merges a patch into the reported properties. Returns their new version.
pub(super) fn report(
    subject: &mut Subject<'_>,
    expected: Option<Version>,
    patch: &Object,
) -> Result<Version, Refusal> {
    let at = subject.at;
    let reported = subject.twin_mut().report(expected, patch, at)?;
    announce_report(subject, patch);
    Ok(reported)
}

/// Appends the event of a patch that was just merged into the reported properties.
pub(super) fn announce_report(subject: &mut Subject<'_>, patch: &Object) {
    let twin = subject.twin();
    let written = Written { version: twin.reported.version, properties: patch.clone() };
    let (version, mode) = (twin.version, TwinUpdate::Merge);
    let change = TwinChange { version, mode, tags: None, desired: None, reported: Some(written) };
    subject.notify(Event::TwinChanged(Arc::new(change)));
}

impl Operation for UpdateTwin {
    type Answer = Box<Twin>;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Twin>, Refusal> {
        subject.device()?;
        check_etag(self.if_match, subject.twin().etag)?;
        subject.twin().desired.check_version(self.expected_desired)?;
        let desired = subject.twin().keeping_offers(self.mode, self.desired.as_ref())?;
        let tags = isolation::kept(&subject.twin().tags, self.mode, self.tags.as_ref());
        Self { tags, desired, ..*self }.write(subject)
    }
}

impl UpdateTwin {
    /// Writes without a check of conditions or offers. Only the actions of campaigns may bypass `apply`.
    pub(super) fn write(&self, subject: &mut Subject<'_>) -> Result<Box<Twin>, Refusal> {
        let presence = &subject.device()?.presence;
        let (epoch, listens) = (presence.epoch, presence.listens_to(Channel::DesiredPatches));
        let at = subject.at;
        let twin = subject.twin_mut();
        let patch = twin.update(self.mode, self.tags.as_ref(), self.desired.as_ref(), at)?;
        let twin = Box::new(twin.clone());
        if let Some(patch) = patch.filter(|_| listens) {
            let (device, version) = (subject.id.clone(), twin.desired.version);
            subject.tell([Effect::SendDesired { device, epoch, version, patch }]);
        }
        subject.notify(Event::TwinChanged(Arc::new(self.written(&twin))));
        Ok(twin)
    }

    /// Merges patches, whatever the state of the twin.
    pub fn merge(tags: Option<Object>, desired: Option<Object>) -> Self {
        let (if_match, mode) = (Condition::Any, TwinUpdate::Merge);
        Self { if_match, expected_desired: None, mode, tags, desired }
    }

    /// What this update wrote. `twin` is the twin after the update.
    fn written(&self, twin: &Twin) -> TwinChange {
        let Twin { version, tags, desired, .. } = twin;
        let (tags, properties) = match self.mode {
            TwinUpdate::Merge => (self.tags.clone(), self.desired.as_ref()),
            TwinUpdate::Replace => (Some((**tags).clone()), Some(&desired.properties)),
        };
        let written = |properties: &Object| Written {
            version: desired.version,
            properties: properties.clone(),
        };
        let desired = properties.map(written);
        TwinChange { version: *version, mode: self.mode, tags, desired, reported: None }
    }
}
