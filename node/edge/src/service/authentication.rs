//! Checks the credentials that a back end gives to an identity, and generates the keys that it leaves out.

use drover_base::credentials::keys::random_key;
use drover_base::user_input;
use drover_cluster::wire::Invalid;
use drover_core::device::{Authentication, Key};
use drover_proto::admin;
use drover_proto::admin::authentication::Kind;

use super::secrets;

/// The longest name of an MQTT user.
const USER_BYTES_MAX: usize = 128;

/// The given credentials, or generated keys if there are none.
pub fn authentication_or_keys(
    given: Option<admin::Authentication>,
) -> Result<Authentication, Invalid> {
    match given {
        None => Ok(generated_keys()),
        Some(given) => authentication(given, None),
    }
}

/// Empty keys and secrets are taken from `kept`, or generated if it has none.
pub fn authentication(
    given: admin::Authentication,
    kept: Option<&Authentication>,
) -> Result<Authentication, Invalid> {
    match given.kind {
        Some(Kind::Sas(keys)) => {
            let (primary, secondary) = match kept {
                Some(Authentication::Sas { primary, secondary }) => {
                    (Some(primary), Some(secondary))
                }
                _ => (None, None),
            };
            Ok(Authentication::Sas {
                primary: key("authentication.sas.primary_key", &keys.primary_key, primary)?,
                secondary: key("authentication.sas.secondary_key", &keys.secondary_key, secondary)?,
            })
        }
        Some(Kind::SelfSigned(thumbprints)) => self_signed(&thumbprints),
        Some(Kind::CertificateAuthority(admin::CertificateAuthority { name })) => {
            let name = Some(name).filter(|name| !name.is_empty());
            Ok(Authentication::CertificateAuthority { name })
        }
        Some(Kind::None(_)) => Ok(Authentication::None),
        Some(Kind::Password(given)) => {
            let kept =
                if let Some(Authentication::Password(it)) = kept { Some(&**it) } else { None };
            Ok(Authentication::Password(Box::new(secrets::passwords(&given, kept)?)))
        }
        Some(Kind::Token(given)) => {
            let kept = if let Some(Authentication::Token(it)) = kept { Some(&**it) } else { None };
            Ok(Authentication::Token(Box::new(secrets::tokens(&given, kept)?)))
        }
        Some(Kind::Shared(admin::SharedPassword { user })) => {
            if !(1..=USER_BYTES_MAX).contains(&user.len()) {
                return Err(Invalid::new("authentication.shared.user", "name an MQTT user"));
            }
            Ok(Authentication::Shared { user })
        }
        None => Err(Invalid::new(
            "authentication",
            "set one of sas, self_signed, certificate_authority, password, token, shared, none",
        )),
    }
}

fn self_signed(thumbprints: &admin::Thumbprints) -> Result<Authentication, Invalid> {
    let primary = thumbprint("authentication.self_signed.primary", &thumbprints.primary)?;
    let secondary = thumbprint("authentication.self_signed.secondary", &thumbprints.secondary)?;
    if primary.is_none() && secondary.is_none() {
        return Err(Invalid::new("authentication.self_signed", "give at least one thumbprint"));
    }
    Ok(Authentication::SelfSigned { primary, secondary })
}

pub fn thumbprint(field: &str, text: &str) -> Result<Option<String>, Invalid> {
    user_input::thumbprint(text).map_err(|problem| Invalid::new(field, problem))
}

/// Parses a base64 key. The error does not repeat the text, which may be part of a secret.
pub fn key(field: &str, text: &str, otherwise: Option<&Key>) -> Result<Key, Invalid> {
    if text.is_empty() {
        return Ok(otherwise.cloned().unwrap_or_else(random_key));
    }
    user_input::base64(text)
        .and_then(Key::new)
        .ok_or_else(|| Invalid::new(field, "a key is base64 of 16 to 64 bytes"))
}

pub fn generated_keys() -> Authentication {
    Authentication::Sas { primary: random_key(), secondary: random_key() }
}
