//! Operation ids that carry the result of a registration (`docs/decisions/0044`).
//!
//! New credentials, a webhook's payload and failures are not stored, and a poll over HTTPS may reach any node. So the device brings
//! the result along. It is encrypted, because proxies and devices log addresses.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_core::access::Permission;
use drover_core::definitions::Trust;
use drover_core::provisioning::RegistrationId;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use serde_json::Value;

/// The longest id. It leaves room for a token in the 16 KiB of a request's header.
const ID_BYTES_MAX: usize = 12 * 1024;

/// The operation id for this result. `None` if it would be too long for an address.
pub fn seal(trust: &Trust, id: &RegistrationId, state: &str) -> Option<String> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let (unique, owner) = (Nonce::assume_unique_for_key(nonce), Aad::from(id.folded()));
    let mut bytes = state.as_bytes().to_vec();
    key(trust)?.seal_in_place_append_tag(unique, owner, &mut bytes).ok()?;
    let operation = URL_SAFE_NO_PAD.encode([&nonce[..], &bytes[..]].concat());
    (operation.len() <= ID_BYTES_MAX).then_some(operation)
}

/// `None` unless the operation id was sealed for this registration id.
pub fn open(trust: &Trust, id: &RegistrationId, operation: &str) -> Option<Value> {
    let mut bytes = URL_SAFE_NO_PAD.decode(operation).ok()?;
    let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let (nonce, owner) = (Nonce::assume_unique_for_key(*nonce), Aad::from(id.folded()));
    drover_core::json::from_slice(key(trust)?.open_in_place(nonce, owner, sealed).ok()?).ok()
}

/// Derived from the key of an administrator's policy: every node has it, and a cluster always has one.
fn key(trust: &Trust) -> Option<LessSafeKey> {
    let mut policies = trust.policies.values();
    let policy = policies.find(|it| it.permissions.contains(&Permission::ClusterAdmin))?;
    let secret = Salt::new(HKDF_SHA256, b"drover operation").extract(policy.primary.as_bytes());
    Some(LessSafeKey::new(UnboundKey::from(secret.expand(&[], &CHACHA20_POLY1305).ok()?)))
}
