//! Passwords and tokens as they are stored: only their hashes.
//!
//! The node that receives a secret hashes it before the proposal, so the log never contains one. The core computes no hash.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minicbor::{Decode, Encode};

/// The hash of a password or of a token. Its `Debug` form hides it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct SecretHash {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    /// `None`: the digest is the SHA-256 of the secret.
    #[n(1)]
    pub stretching: Option<Stretching>,
}

/// The parameters of PBKDF2 with HMAC-SHA256, for a password that a person has chosen.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Stretching {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub salt: [u8; 16],
    #[n(1)]
    pub iterations: u32,
}

/// The valid secrets of a device or of a user.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Secrets {
    #[n(0)]
    pub current: SecretHash,
    /// It stays valid during a rotation.
    #[n(1)]
    pub former: Option<SecretHash>,
}

impl Secrets {
    pub fn all(&self) -> impl Iterator<Item = &SecretHash> {
        [&self.current].into_iter().chain(&self.former)
    }
}

impl SecretHash {
    /// The form in definitions: the digest, followed by `:SALT:ITERATIONS` if it is stretched.
    pub fn to_text(&self) -> String {
        let digest = STANDARD.encode(self.digest);
        match self.stretching {
            None => digest,
            Some(Stretching { salt, iterations }) => {
                format!("{digest}:{}:{iterations}", STANDARD.encode(salt))
            }
        }
    }

    pub fn from_text(text: &str) -> Option<Self> {
        let (digest, stretching) = match text.split(':').collect::<Vec<_>>()[..] {
            [digest] => (digest, None),
            [digest, salt, iterations] => {
                let salt = STANDARD.decode(salt).ok()?.try_into().ok()?;
                (digest, Some(Stretching { salt, iterations: iterations.parse().ok()? }))
            }
            _ => return None,
        };
        Some(Self { digest: STANDARD.decode(digest).ok()?.try_into().ok()?, stretching })
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_read_back_from_its_text_and_is_hidden_in_logs() {
        for stretching in [None, Some(Stretching { salt: [9; 16], iterations: 1_000 })] {
            let hash = SecretHash { digest: [77; 32], stretching };
            assert_eq!(SecretHash::from_text(&hash.to_text()), Some(hash.clone()));
            assert_eq!(SecretHash::from_text(&format!("{}:1", hash.to_text())), None);
            assert!(!format!("{hash:?}").contains("77"));
        }
        assert_eq!(SecretHash::from_text("c2hvcnQ="), None);
    }
}
