//! Signing keys: public Ed25519 keys. While the cluster has one, new firmware must be signed.
//!
//! ```json
//! {"publicKey": "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA…\n-----END PUBLIC KEY-----\n"}
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{
    Define, Definition, Existing, Kind, Members, Properties, Spec, WrittenBy, check_room, violation,
};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::meta::MetaRefusal;

/// A node tries each key on a signature.
pub const SIGNING_KEYS_MAX: u32 = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningKey {
    pub public: [u8; 32],
}

impl SigningKey {
    /// The DER before the key's bytes (RFC 8410, section 4).
    pub const DER_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

    fn from_pem(pem: &str) -> Option<Self> {
        let body = pem.trim().strip_prefix("-----BEGIN PUBLIC KEY-----")?;
        let body: String =
            body.strip_suffix("-----END PUBLIC KEY-----")?.split_whitespace().collect();
        let der = STANDARD.decode(body).ok()?;
        Some(Self { public: der.strip_prefix(Self::DER_PREFIX)?.try_into().ok()? })
    }
}

impl Define for SigningKey {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(0),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let key = members.text("publicKey")?.and_then(Self::from_pem);
        members.end()?;
        key.ok_or_else(|| {
            violation(
                "publicKey",
                "give one public Ed25519 key as PEM, as from drover firmware keygen",
            )
        })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::SigningKey, name, SIGNING_KEYS_MAX as usize)
    }
}

impl Definition {
    /// `None`: it is not a signing key.
    pub fn signing_key(&self) -> Option<&SigningKey> {
        if let Spec::SigningKey(key) = self.content.spec() { Some(key) } else { None }
    }
}
