//! Arguments and output that device commands and module commands share: ids, conditions and credentials.

use clap::Args;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{self, Authentication};

use super::Failure;
use super::output::Table;

/// The device or module that a command is about.
#[derive(Debug, Clone, Args)]
pub(super) struct Identity {
    /// The device.
    pub(super) id: String,
    /// One of its modules, instead of the device itself.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    pub(super) module: String,
}

#[derive(Debug, Clone, Args)]
pub(super) struct Condition {
    /// Change it only if it still has this etag.
    #[arg(long, value_name = "ETAG", default_value = "")]
    pub(super) if_match: String,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct WhichKeys {
    /// Replace the primary key.
    #[arg(long)]
    pub(super) primary: bool,
    /// Replace the secondary key.
    #[arg(long)]
    pub(super) secondary: bool,
}

/// The credentials of a device or module; symmetric keys if no option is given.
#[derive(Debug, Args)]
pub(super) struct Credentials {
    /// The key: 16 to 64 bytes in Base64.
    #[arg(long, value_name = "BASE64", conflicts_with_all = ["thumbprint", "ca_signed", "authority", "no_proof"])]
    primary_key: Option<String>,
    /// The key: 16 to 64 bytes in Base64.
    #[arg(long, value_name = "BASE64", conflicts_with_all = ["thumbprint", "ca_signed", "authority", "no_proof"])]
    secondary_key: Option<String>,
    /// A certificate with this SHA-1 or SHA-256 thumbprint. Can be given twice.
    #[arg(long, value_name = "HEX", num_args = 1, conflicts_with_all = ["ca_signed", "authority", "no_proof"])]
    thumbprint: Vec<String>,
    /// A certificate that a registered authority has signed.
    #[arg(long, conflicts_with = "no_proof")]
    ca_signed: bool,
    /// A certificate that this registered authority has signed, and no other one.
    #[arg(long, value_name = "NAME", conflicts_with = "no_proof")]
    authority: Option<String>,
    /// No credential: the device or module cannot connect.
    #[arg(long)]
    no_proof: bool,
}

impl Credentials {
    /// `None` if no option was given.
    pub(super) fn authentication(self) -> Result<Option<Authentication>, Failure> {
        let kind = if self.no_proof {
            Kind::None(admin::NoAuthentication {})
        } else if self.ca_signed || self.authority.is_some() {
            let name = self.authority.unwrap_or_default();
            Kind::CertificateAuthority(admin::CertificateAuthority { name })
        } else if !self.thumbprint.is_empty() {
            let mut thumbprints = self.thumbprint.into_iter();
            let primary = thumbprints.next().unwrap_or_default();
            let secondary = thumbprints.next().unwrap_or_default();
            if thumbprints.next().is_some() {
                return Err(Failure::Usage("--thumbprint can be given at most twice".to_owned()));
            }
            Kind::SelfSigned(admin::Thumbprints { primary, secondary })
        } else if self.primary_key.is_some() || self.secondary_key.is_some() {
            Kind::Sas(admin::SymmetricKeys {
                primary_key: self.primary_key.unwrap_or_default(),
                secondary_key: self.secondary_key.unwrap_or_default(),
            })
        } else {
            return Ok(None);
        };
        Ok(Some(Authentication { kind: Some(kind) }))
    }
}

/// The names are those of Azure IoT Hub.
pub(super) fn kind_text(authentication: Option<&Authentication>) -> &'static str {
    match authentication.and_then(|authentication| authentication.kind.as_ref()) {
        Some(Kind::Sas(_)) => "sas",
        Some(Kind::SelfSigned(_)) => "selfSigned",
        Some(Kind::CertificateAuthority(_)) => "certificateAuthority",
        Some(Kind::Password(_)) => "password",
        Some(Kind::Token(_)) => "token",
        Some(Kind::Shared(_)) => "shared",
        Some(Kind::None(_)) | None => "none",
    }
}

/// Adds rows for the kind, keys and thumbprints.
pub(super) fn rows(authentication: Option<&Authentication>, table: &mut Table) {
    table.row(["AUTHENTICATION", kind_text(authentication)]);
    match authentication.and_then(|authentication| authentication.kind.as_ref()) {
        Some(Kind::Sas(keys)) => {
            table.row(["PRIMARY KEY", &keys.primary_key]);
            table.row(["SECONDARY KEY", &keys.secondary_key]);
        }
        Some(Kind::SelfSigned(thumbprints)) => {
            table.row(["PRIMARY", &thumbprints.primary]);
            table.row(["SECONDARY", &thumbprints.secondary]);
        }
        Some(Kind::CertificateAuthority(authority)) if !authority.name.is_empty() => {
            table.row(["AUTHORITY", &authority.name]);
        }
        Some(Kind::Password(secret) | Kind::Token(secret)) if secret.keep_former() => {
            table.row(["FORMER SECRET", "still valid"]);
        }
        Some(Kind::Shared(shared)) => table.row(["MQTT USER", &shared.user]),
        _ => {}
    }
}
