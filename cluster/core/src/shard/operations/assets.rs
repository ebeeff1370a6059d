//! The identity of an asset: only the hub creates it, appends to it and removes it (decision 105).

use minicbor::{Decode, Encode};

use super::{Delete, DeleteCause, DeviceChange, Facts, Operation, ReviseTwin, UpdateTwin};
use crate::assets::AssetProgress;
use crate::definitions::DeviceType;
use crate::deletion;
use crate::device::{Authentication, Device, DeviceSpec, Status};
use crate::document::{Object, Value};
use crate::ids::{Etag, GenerationId};
use crate::message::Item;
use crate::mutants::{Mutation, is_planted};
use crate::refusal::Refusal;
use crate::shard::payload::Message;
use crate::subject::Subject;
use crate::twin::{Twin, TwinUpdate};

/// A change of an asset's identity. It is part of a `RunAssets`.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub enum KeepAsset {
    /// Creates it. One that exists only gets the type.
    #[n(0)]
    Register(#[n(0)] GenerationId, #[n(1)] Box<AssetProgress>),
    /// Stores its progress with its telemetry and its imports.
    #[n(1)]
    Store(#[n(0)] Box<AssetProgress>, #[n(1)] Vec<Message>, #[n(2)] Vec<Message>),
    #[n(2)]
    Remove,
}

/// The definition has the versions of an asset, so no deletion is kept.
static DELETE: Delete = Delete::because(DeleteCause::Moved);

impl Operation for KeepAsset {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        match self {
            Self::Register(..) => Facts { twin: true, registers: true, ..Facts::NONE },
            Self::Store(..) => Facts::NONE,
            Self::Remove => DELETE.facts(),
        }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if subject.id.is_module() || subject.device().is_ok_and(|it| it.asset.is_none()) {
            return Err(Refusal::DeviceAlreadyExists { device: subject.id.clone() });
        }
        match self {
            Self::Register(generation, progress) => register(subject, *generation, progress)?,
            Self::Store(progress, telemetry, imports) => {
                subject.device()?;
                subject.append(telemetry);
                subject.append_as(Item::Import, imports);
                if !is_planted(Mutation::AssetsApart) {
                    subject.device_mut().asset = Some(progress.clone());
                }
            }
            Self::Remove => {
                DELETE.apply(subject)?;
                let counts = subject.stream.assets.get_or_insert_default();
                counts.identities = counts.identities.saturating_sub(1);
            }
        }
        Ok(())
    }
}

fn register(
    subject: &mut Subject<'_>,
    generation: GenerationId,
    progress: &AssetProgress,
) -> Result<(), Refusal> {
    let kind = progress.kind.clone().map_or(Value::Null, Value::Text);
    let mut tags = Object::from([(DeviceType::TAG.to_owned(), kind)]);
    if subject.device().is_ok() {
        // Other tags may leave no room. The asset is computed all the same.
        UpdateTwin::merge(Some(tags), None).apply(subject).ok();
        if let Some(stored) = &mut subject.device_mut().asset {
            stored.kind.clone_from(&progress.kind);
        }
        return Ok(());
    }
    tags.retain(|_, value| *value != Value::Null);
    let (status, authentication, desired) = (Status::Enabled, Authentication::None, Object::new());
    let spec = DeviceSpec { status, status_reason: None, authentication, tags, desired };
    let (retired, at) = (subject.stream.retired, subject.at);
    let twin = Twin::new(Etag::new(retired).next(), &spec.tags, &spec.desired, at)?;
    let device = Device::new(subject.id.clone(), generation, &spec, retired, at);
    subject.change_deletions(deletion::note_reuse);
    subject.add(Device { asset: Some(Box::new(progress.clone())), ..device }, twin);
    subject.stream.assets.get_or_insert_default().identities += 1;
    Ok(())
}

/// Refuses the changes of back ends that treat an asset as a device. `Device::check_credentials` refuses its logins.
pub(crate) fn spare_asset(subject: &Subject<'_>, change: &DeviceChange) -> Result<(), Refusal> {
    use DeviceChange as D;
    let Some(asset) = subject.device().ok().and_then(|it| it.asset.as_ref()) else { return Ok(()) };
    let is_refused = if let D::UpdateTwin(update) | D::ReviseTwin(ReviseTwin(update)) = change {
        let given = update.tags.as_ref().and_then(|tags| tags.get(DeviceType::TAG));
        (given.is_some() || update.mode == TwinUpdate::Replace)
            && given.and_then(Value::as_text) != asset.kind.as_deref()
    } else if let D::Import(import) = change {
        // Its results follow the corrections of its members.
        import.correction.as_deref().is_none_or(|(_, selection)| selection.source.is_none())
    } else {
        matches!(
            change,
            D::Update(_)
                | D::Supplement(_)
                | D::Delete(_)
                | D::Undelete(_)
                | D::SendCommand(_)
                | D::Provision(_)
                | D::AssignElsewhere(_)
        )
    };
    if is_refused { Err(Refusal::IsAsset { asset: subject.id.clone() }) } else { Ok(()) }
}
