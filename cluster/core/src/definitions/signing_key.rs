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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::{assert_room, definition, json};

    #[test]
    fn a_hub_has_at_most_32_keys_and_each_is_an_ed25519_key() {
        // The example of RFC 8410, section 10.1.
        let text = r#"{"publicKey":"-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=\n-----END PUBLIC KEY-----\n"}"#;
        let stored = definition(Kind::SigningKey, "release", text);
        assert_eq!(stored.signing_key().unwrap().public[..4], [0x19, 0xbf, 0x44, 0x09]);
        SigningKey::read(&json(&text.replace("K2Vw", "K2Vu"))).expect_err("it is an X25519 key");
        assert_room(Kind::SigningKey, [&json(text); 2], 32);
    }
}
