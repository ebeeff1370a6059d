//! Verifies an ID token (OpenID Connect Core 1.0, section 3.1.3.7).
//!
//! The library refuses a token in which any standard claim has an unusual type, and many providers send such claims.
//! So it checks a copy with only the claims that decide validity. The signature is checked against the original.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_cluster::error::with_causes;
use drover_core::definitions::IdentityProvider;
use openidconnect::core::{
    CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKey, CoreJsonWebKeySet, CoreJwsSigningAlgorithm,
};
use openidconnect::{ClientId, IssuerUrl, JsonWebKey as _, JwsSigningAlgorithm as _, Nonce};
use serde_json::{Map, Value};

const CHECKED_CLAIMS: [&str; 6] = ["iss", "sub", "aud", "exp", "iat", "nonce"];
const INVALID: &str = "the ID token is not valid";

/// Returns all claims of a valid token. `sub` is a string.
pub(super) fn verify(
    token: &str,
    provider: &IdentityProvider,
    keys: &CoreJsonWebKeySet,
    algorithms: &[CoreJwsSigningAlgorithm],
    nonce: &Nonce,
) -> Result<Map<String, Value>, String> {
    let parts: Vec<&str> = token.split('.').collect();
    let [header, payload, signature] = parts[..] else {
        return Err(format!("{INVALID}: let the provider sign it, and not encrypt it"));
    };
    let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(invalid);
    let claims: Map<String, Value> =
        drover_core::json::from_slice(&decode(payload)?).map_err(invalid)?;
    let mut checked = claims.clone();
    checked.retain(|name, _| CHECKED_CLAIMS.contains(&name.as_str()));
    let checked = URL_SAFE_NO_PAD.encode(Value::Object(checked).to_string());
    let copy = format!("{header}.{checked}.{signature}").parse::<CoreIdToken>().map_err(invalid)?;

    // A token may have more audiences if it names the hub as the party to which it was issued.
    let is_for_hub = claims.get("azp").and_then(Value::as_str).map(|it| it == provider.client_id);
    if is_for_hub == Some(false) {
        return Err(format!("{INVALID}: it was issued to another client"));
    }
    let client = ClientId::new(provider.client_id.clone());
    let issuer = IssuerUrl::new(provider.issuer.clone()).map_err(invalid)?;
    let verifier = CoreIdTokenVerifier::new_public_client(client, issuer, keys.clone())
        .set_other_audience_verifier_fn(move |_| is_for_hub == Some(true))
        .insecure_disable_signature_check();
    copy.claims(&verifier, nonce).map_err(invalid)?;

    let algorithm = copy.signing_alg().map_err(invalid)?;
    if !algorithms.contains(algorithm) {
        return Err(format!("{INVALID}: the provider does not list its algorithm"));
    }
    let key = if algorithm.uses_shared_secret() {
        let secret = provider.client_secret.clone().filter(|secret| !secret.is_empty());
        let secret =
            secret.ok_or_else(|| format!("{INVALID}: its algorithm needs a client secret"))?;
        CoreJsonWebKey::new_symmetric(secret.into_bytes())
    } else {
        copy.signing_key(&verifier).map_err(invalid)?.clone()
    };
    key.verify_signature(algorithm, format!("{header}.{payload}").as_bytes(), &decode(signature)?)
        .map_err(|error| format!("{INVALID}: its signature is wrong: {error}"))?;
    Ok(claims)
}

fn invalid<E: std::error::Error + 'static>(error: E) -> String {
    format!("{INVALID}: {}", with_causes(&error))
}
