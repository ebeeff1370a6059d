//! Tokens of the sessions of users: 256 random bits, of which the cluster stores only the digest.

use sha2::{Digest as _, Sha256};

/// What precedes the token in the header `authorization`.
pub const SCHEME: &str = "Session ";

pub fn generate() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

/// The name under which the cluster stores the session of a token: its SHA-256, in hexadecimal digits.
pub fn digest(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}
