//! Issuers: certificate authorities whose keys the hub has, to sign the certificates that devices ask for when they register.
//!
//! ```json
//! {"certificate": "-----BEGIN CERTIFICATE-----…", "key": "…", "validity": "365d"}
//! ```

use super::secrets::Secret;
use super::{
    Define, Definition, Existing, Members, Password, Properties, Spec, WrittenBy, enrollment,
    violation,
};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::meta::MetaRefusal;

#[derive(Debug, Clone, PartialEq)]
pub struct Issuer {
    /// PEM: its own certificate, then those above it.
    pub certificate: String,
    /// PEM, PKCS #8.
    pub key: Password,
    /// The lifetime of the certificates that it signs.
    pub validity_s: u32,
}

impl Issuer {
    pub const DEFAULT_VALIDITY_S: u32 = 365 * 86_400;
}

impl Define for Issuer {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[("key", Secret::Given)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(0),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let mut pem = |name| {
            let given = members.text(name)?.map(str::to_owned);
            given.ok_or_else(|| violation(name, "give both certificate and key as PEM, or neither"))
        };
        let (certificate, key) = (pem("certificate")?, Password(pem("key")?));
        let validity_s =
            members.duration("validity", Self::DEFAULT_VALIDITY_S, 86_400..=315_360_000)?;
        members.end()?;
        Ok(Self { certificate, key, validity_s })
    }

    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        enrollment::check_unused(all, |terms| terms.issuer.as_deref() == Some(name))
    }
}

impl Definition {
    /// `None`: it is not an issuer.
    pub fn issuer(&self) -> Option<&Issuer> {
        if let Spec::Issuer(issuer) = self.content.spec() { Some(issuer) } else { None }
    }
}
