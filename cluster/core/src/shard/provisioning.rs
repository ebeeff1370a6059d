//! Devices that register by themselves: the ids that they do it with, and what their record keeps of it.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use crate::encoding::encoded_as;
use crate::ids::{DEVICE_ID_CHARACTERS_MAX, DeviceId, Etag, LogTime};
use crate::refusal::Refusal;

/// Why a text is not a registration id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a registration id has 1 to 128 letters, digits and - . _ : and begins with a letter or digit; it ends with one of these or with -"
)]
pub struct InvalidRegistrationId;

/// The id by which a device registers. It is also the device's id, unless its enrollment names another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrationId(DeviceId);

encoded_as!(RegistrationId, &str, Self::as_str, |text| text.parse().ok());

impl RegistrationId {
    /// The device with the same id.
    pub fn device(&self) -> &DeviceId {
        &self.0
    }

    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// In lower case, for comparisons.
    pub fn folded(&self) -> String {
        self.as_str().to_ascii_lowercase()
    }
}

impl FromStr for RegistrationId {
    type Err = InvalidRegistrationId;

    fn from_str(text: &str) -> Result<Self, InvalidRegistrationId> {
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric();
        let bytes = text.as_bytes();
        let is_legal = bytes.len() <= DEVICE_ID_CHARACTERS_MAX
            && bytes.first().is_some_and(is_word)
            && bytes.last().is_some_and(|last| is_word(last) || *last == b'-')
            && bytes.iter().all(|byte| is_word(byte) || b"-._:".contains(byte));
        let id = text.parse().ok().filter(|_| is_legal);
        id.map(Self).ok_or(InvalidRegistrationId)
    }
}

impl fmt::Display for RegistrationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The definition that admits a device.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EnrollmentName {
    #[n(0)]
    pub name: String,
    /// A group admits any id. An enrollment of the device itself names it.
    #[n(1)]
    pub is_group: bool,
}

impl EnrollmentName {
    /// Whether it may take over a device that exists. The owner of a group's key can make a credential for any id. So a group gets
    /// no device of others, unless the device has the same credential already.
    pub fn may_have(&self, registration: Option<&Registration>, is_same_credential: bool) -> bool {
        let is_own = registration.is_some_and(|known| known.enrollment == *self);
        !self.is_group || is_own || is_same_credential
    }
}

/// How a device has registered. For a device of this hub it is part of the device's record. For a device of
/// another hub, or a deleted device of a group, it is a record of its own, in the same shard. No device id has both.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Registration {
    #[n(0)]
    pub id: RegistrationId,
    #[n(1)]
    pub enrollment: EnrollmentName,
    #[n(2)]
    pub created: LogTime,
    #[n(3)]
    pub updated: LogTime,
    #[n(4)]
    pub latest: Assignment,
    /// The name of the linked hub that has the device; `None`: this hub.
    #[n(5)]
    pub hub: Option<String>,
    /// The digests of a public key and of the certificate that the hub has signed for it, or the digest of the credential
    /// that a linked hub was given. Opaque to the core.
    #[n(6)]
    pub certified_key: Option<String>,
    /// A back end has deleted the device or replaced its credentials (`docs/decisions/0039`).
    #[n(7)]
    pub is_revoked: bool,
}

impl Registration {
    /// The etag rises, so that a registration in progress fails.
    pub(crate) fn revoke(&mut self) {
        self.is_revoked = true;
        self.updated = self.updated.plus_ms(1);
    }

    /// Refuses to undo a revocation. The device may still register with the credential that it has now, or by a new
    /// enrollment of its own.
    pub fn check_revocation(
        &self,
        by: &EnrollmentName,
        is_same_credential: bool,
    ) -> Result<(), Refusal> {
        if self.is_revoked && !is_same_credential && (by.is_group || *by == self.enrollment) {
            return Err(Refusal::RegistrationRevoked { id: self.id.to_string() });
        }
        Ok(())
    }

    /// Rises with each registration.
    pub fn etag(&self) -> Etag {
        Etag::new(self.updated.get())
    }
}

/// Registrations of one shard, in the order of their devices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistrationPage {
    pub registrations: Vec<(DeviceId, Registration)>,
    /// The next page begins after this device; `None` after the last.
    pub next: Option<DeviceId>,
}

/// The effect of the latest registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Assignment {
    #[n(0)]
    Initial,
    /// The device was registered before, and has kept its twin.
    #[n(1)]
    Repeated,
    /// The device was registered before, and has got the twin of a new device.
    #[n(2)]
    Reset,
    /// The device has come from another hub, with its twin.
    #[n(3)]
    Migrated,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_id_is_a_device_id_with_fewer_characters() {
        let long = "a".repeat(DEVICE_ID_CHARACTERS_MAX);
        for legal in ["a", "7", "Pump-7", "urn:dev:1.2_3", "a-", &long] {
            let id: RegistrationId = legal.parse().expect(legal);
            assert_eq!((id.as_str(), id.device().as_str()), (legal, legal));
            assert_eq!([id.to_string(), id.folded()], [legal.to_owned(), legal.to_lowercase()]);
        }
        let longer = format!("{long}a");
        for illegal in ["", "-a", "a.", "a:", "a/b", "a b", "a%b", "ü", &longer] {
            assert_eq!(illegal.parse::<RegistrationId>(), Err(InvalidRegistrationId), "{illegal}");
        }
    }

    #[test]
    fn a_group_gets_no_foreign_device_and_only_a_new_own_enrollment_undoes_a_revocation() {
        let named = |name: &str, is_group| EnrollmentName { name: name.to_owned(), is_group };
        for (known, by, may_have, undoes) in [
            (named("a", true), named("a", true), true, false),
            (named("a", true), named("b", true), false, false),
            (named("a", false), named("a", false), true, false),
            (named("a", false), named("b", false), true, true),
        ] {
            let mut registration = Registration {
                id: "pump".parse().expect("a legal id"),
                enrollment: known,
                created: LogTime::new(1),
                updated: LogTime::new(5),
                latest: Assignment::Initial,
                hub: None,
                certified_key: None,
                is_revoked: false,
            };
            assert_eq!(
                [false, true].map(|is_same| by.may_have(Some(&registration), is_same)),
                [may_have, true]
            );
            assert_eq!(registration.check_revocation(&by, false), Ok(()));
            registration.revoke();
            assert_eq!(registration.etag(), Etag::new(6));
            let is_accepted = |is_same| registration.check_revocation(&by, is_same).is_ok();
            assert_eq!([false, true].map(is_accepted), [undoes, true], "{by:?}");
        }
    }
}
