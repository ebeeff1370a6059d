//! The tokens of hawkBit's clients (hawkBit: Direct Device Integration, authentication).
//!
//! Both kinds are derived from keys, so the hub stores nothing and a new key revokes them. They never expire and may travel
//! without TLS. So only DDI accepts them, and they do not reveal their key.

use std::sync::Arc;

use drover_core::access::AuthenticatedDevice;
use drover_core::definitions::{Definition, GroupAttestation, Terms};
use drover_core::device::{Authentication, Key, Status};
use drover_core::ids::DeviceId;
use subtle::ConstantTimeEq as _;

use super::enrollment::derive_key;
use super::{Denied, NO_KEY, Presented, Registry, connectable, keys, verify_device};

/// Zephyr stores at most 32 characters.
const TOKEN_BYTES: usize = 16;

/// The token of one device: 32 hex digits.
pub fn target_token(device: &DeviceId, key: &Key) -> String {
    derive(key.as_bytes(), &["TargetToken ", device.as_str()])
}

/// The token of all devices of an enrollment group, from one of the group's keys: 32 hex digits.
pub fn gateway_token(group: &Key) -> String {
    // No registration id has a space, so this is not part of a device's key.
    derive(group.as_bytes(), &["GatewayToken "])
}

fn derive(key: &[u8], parts: &[&str]) -> String {
    hex::encode(&keys::hmac(key, parts)[..TOKEN_BYTES])
}

/// The token in a header `Authorization` that has this scheme.
fn token_of<'a>(header: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (given, token) = header.split_at_checked(scheme.len())?;
    given.eq_ignore_ascii_case(scheme.as_bytes()).then(|| token.trim_ascii())
}

/// The gateway token in a header `Authorization`.
pub fn presented_gateway_token(header: &[u8]) -> Option<&[u8]> {
    token_of(header, "GatewayToken ")
}

/// The key that a device has in the group of a gateway token, and the terms of that group.
pub fn key_in_group<'a>(
    device: &DeviceId,
    groups: &'a [Arc<Definition>],
    token: &[u8],
) -> Result<(Key, &'a Terms), Denied> {
    let found = groups.iter().filter_map(|it| it.enrollment_group()).find_map(|group| {
        let GroupAttestation::Keys { primary, secondary } = &group.attestation else { return None };
        let matches = |key: &&Key| gateway_token(key).as_bytes().ct_eq(token).into();
        Some(([primary, secondary].into_iter().find(matches)?, &group.terms))
    });
    let (key, terms) = found.ok_or(Denied::NotEnrolled)?;
    match terms.status {
        Status::Enabled => Ok((derive_key(key, device.as_str()), terms)),
        Status::Disabled => Err(Denied::Disabled),
    }
}

/// Checks a target token, or any credential that [`verify_device`] accepts. The proof is for one request.
pub fn verify(
    device: &DeviceId,
    registry: Registry<'_>,
    presented: Presented<'_>,
    now_s: u64,
) -> Result<AuthenticatedDevice, Denied> {
    let keys = match registry.identity.map(|identity| &identity.authentication) {
        Some(Authentication::Sas { primary, secondary }) => Some([primary, secondary]),
        _ => None,
    };
    let token = token_of(presented.token, "TargetToken ");
    // Clients send a configured token even if the device is registered with a certificate.
    let Some(token) = token.filter(|_| keys.is_some() || presented.certificates.is_empty()) else {
        return verify_device(device, registry, presented, now_s).map(|proof| proof.authenticated);
    };
    // The tokens are also derived for unknown devices, so that timing does not reveal which ids exist.
    let [primary, secondary] = keys
        .map_or([NO_KEY; 2], |keys| keys.map(Key::as_bytes))
        .map(|key| derive(key, &["TargetToken ", device.as_str()]).as_bytes().ct_eq(token));
    registry.identity.ok_or(Denied::UnknownDevice)?;
    keys.ok_or(Denied::OtherAuthentication)?;
    if !bool::from(primary | secondary) {
        return Err(Denied::WrongSignature);
    }
    Ok(AuthenticatedDevice { device: device.clone(), credentials: connectable(registry.identity)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Devices in the field have these tokens, so the derivation must never change.
    #[test]
    fn tokens_are_derived_as_the_guide_says() {
        let key = Key::new(b"0123456789abcdef".to_vec()).expect("a key");
        let pump = "pump".parse().expect("an id");
        assert_eq!(target_token(&pump, &key), "123c7942cd5262867a72a1fd322d7093");
        assert_eq!(gateway_token(&key), "add05682f5604096b04d2c5e99225378");
    }
}
