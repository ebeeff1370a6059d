//! Certificate authorities (CAs) whose devices may connect: registered, proven, enabled or disabled.
//!
//! An operator who registers a CA must prove possession of its key; otherwise anybody could register a foreign one. The proof is
//! a certificate, signed with that key, with a code that could not be foreseen. Certificates are parsed at the edge; core takes
//! them as bytes.
//!
//! ```json
//! {"certificate": "…", "verificationCode": "…", "enabled": true}
//! {"certificate": "…", "verified": true}
//! ```

use bytes::Bytes;

use super::{Define, Existing, Kind, Members, Properties, WrittenBy, text, violation};
use crate::access::Permission;
use crate::device::Status;
use crate::document::{Object, Value, Violation};
use crate::meta::MetaRefusal;

/// Limit of authorities per cluster, as in Azure IoT Hub. Each device that connects by one causes all of them to be tried.
pub const AUTHORITIES_MAX: usize = 25;
/// The longest certificate, DER. Real ones have one or two thousand bytes.
pub const CERTIFICATE_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// X.509, DER.
    pub certificate: Bytes,
    pub possession: Possession,
    pub status: Status,
}

/// Whether the operator who registered the certificate has proved possession of its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Possession {
    /// The proof is a certificate with this code as its common name, signed with the key.
    Unproven {
        code: String,
    },
    Proven,
}

impl Authority {
    /// The member with the code that a proof must have.
    pub const CODE: &str = "verificationCode";
    /// The member that is true after a proof, or if an administrator has skipped it.
    pub const VERIFIED: &str = "verified";

    /// Whether devices with certificates of this authority may connect.
    pub fn vouches(&self) -> bool {
        self.possession == Possession::Proven && self.status == Status::Enabled
    }

    pub fn document(&self) -> Object {
        let mut document = Object::from([
            ("certificate".to_owned(), Value::Text(text::from_bytes(&self.certificate))),
            ("enabled".to_owned(), Value::Bool(self.status == Status::Enabled)),
        ]);
        let (key, value) = match &self.possession {
            Possession::Unproven { code } => (Self::CODE, Value::Text(code.clone())),
            Possession::Proven => (Self::VERIFIED, Value::Bool(true)),
        };
        document.insert(key.to_owned(), value);
        document
    }
}

impl Define for Authority {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::RegistryRead, Permission::ClusterAdmin],
        write: &[Permission::RegistryWrite, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[Self::CODE],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(0),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let certificate = members.text("certificate")?.and_then(text::to_bytes);
        let is_legal = |bytes: &Vec<u8>| (1..=CERTIFICATE_BYTES_MAX).contains(&bytes.len());
        // A client's document has no code. The node adds one before it proposes the document.
        let code = members.text(Self::CODE)?.unwrap_or_default().to_owned();
        let is_verified = members.flag(Self::VERIFIED, false)?;
        let is_enabled = members.flag("enabled", true)?;
        members.end()?;
        Ok(Self {
            certificate: certificate
                .filter(is_legal)
                .ok_or_else(|| violation("certificate", "give one certificate, as PEM or base64"))?
                .into(),
            possession: if is_verified {
                Possession::Proven
            } else {
                Possession::Unproven { code }
            },
            status: if is_enabled { Status::Enabled } else { Status::Disabled },
        })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let others = || authorities(all).filter(|(other, _)| *other != name);
        // If one certificate had two names, disabling one of them would leave its devices connected.
        let same = others().find(|(_, other)| other.certificate == self.certificate);
        if let Some((name, _)) = same {
            return Err(MetaRefusal::AuthorityAlreadyExists { name: name.to_owned() });
        }
        if others().count() >= AUTHORITIES_MAX {
            return Err(MetaRefusal::TooManyAuthorities { limit: AUTHORITIES_MAX });
        }
        Ok(())
    }
}

fn authorities<'a>(all: &Existing<'a>) -> impl Iterator<Item = (&'a str, &'a Authority)> {
    all.of_kind(Kind::Authority)
        .filter_map(|definition| Some((definition.name.as_str(), definition.authority()?)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::definitions::{ABSENT, All, Change, admit_and_apply};
    use crate::ids::{Etag, LogTime};

    fn authority(certificate: &[u8]) -> Authority {
        let possession = Possession::Unproven { code: "c1".to_owned() };
        let certificate = Bytes::copy_from_slice(certificate);
        Authority { certificate, possession, status: Status::Enabled }
    }

    fn create(all: &mut All, name: &str, certificate: &[u8]) -> Result<(), MetaRefusal> {
        let document = Some(authority(certificate).document());
        let (kind, name) = (Kind::Authority, name.to_owned());
        let change = Change { kind, name: name.clone(), if_match: ABSENT, document };
        let made = admit_and_apply(all, &change, Etag::new(1), LogTime::new(1))?;
        all.extend(made.map(|made| ((kind, name), Arc::new(made))));
        Ok(())
    }

    #[test]
    fn an_authority_vouches_when_it_is_proven_and_while_it_is_enabled() {
        let unproven = authority(b"factory");
        assert_eq!(Authority::read(&unproven.document()), Ok(unproven.clone()));
        assert!(!unproven.vouches());
        let proven = Authority { possession: Possession::Proven, ..unproven };
        assert_eq!(Authority::read(&proven.document()), Ok(proven.clone()));
        assert!(proven.vouches());
        assert!(!Authority { status: Status::Disabled, ..proven }.vouches());
    }

    #[test]
    fn a_name_and_a_certificate_are_registered_once() {
        let mut all = All::new();
        create(&mut all, "factory", b"factory").expect("the first");
        let refused = create(&mut all, "factory", b"other");
        assert!(matches!(refused, Err(MetaRefusal::DefinitionAlreadyExists { .. })), "{refused:?}");
        let refusal = MetaRefusal::AuthorityAlreadyExists { name: "factory".to_owned() };
        assert_eq!(create(&mut all, "other", b"factory"), Err(refusal));
        create(&mut all, "largest", &[0; 16_384]).expect("16 KiB");
        create(&mut all, "larger", &vec![0; 16_385]).expect_err("one byte more");
    }

    #[test]
    fn their_number_is_limited() {
        let mut all = All::new();
        for number in 0..AUTHORITIES_MAX {
            create(&mut all, &format!("n{number}"), number.to_string().as_bytes()).expect("room");
        }
        let refusal = MetaRefusal::TooManyAuthorities { limit: AUTHORITIES_MAX };
        assert_eq!(create(&mut all, "more", b"more"), Err(refusal));
    }
}
