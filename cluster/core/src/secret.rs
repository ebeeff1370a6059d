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
    /// A hash from mosquitto's password file, which begins with `$`. The other fields are then unused.
    #[n(2)]
    pub imported: Option<Box<str>>,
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
    pub fn imported(text: &str) -> Self {
        Self { digest: [0; 32], stretching: None, imported: Some(text.into()) }
    }

    /// Whether a person has chosen the password. It can then be guessed, and its check may be slow.
    pub fn is_chosen(&self) -> bool {
        self.stretching.is_some() || self.imported.is_some()
    }

    /// The form in definitions: the digest, followed by `:SALT:ITERATIONS` if it is stretched. An imported hash stays as it is.
    pub fn to_text(&self) -> String {
        if let Some(text) = &self.imported {
            return String::from(&**text);
        }
        let digest = STANDARD.encode(self.digest);
        match self.stretching {
            None => digest,
            Some(Stretching { salt, iterations }) => {
                format!("{digest}:{}:{iterations}", STANDARD.encode(salt))
            }
        }
    }

    pub fn from_text(text: &str) -> Option<Self> {
        if text.starts_with('$') {
            return Some(Self::imported(text));
        }
        let (digest, stretching) = match text.split(':').collect::<Vec<_>>()[..] {
            [digest] => (digest, None),
            [digest, salt, iterations] => {
                let salt = STANDARD.decode(salt).ok()?.try_into().ok()?;
                (digest, Some(Stretching { salt, iterations: iterations.parse().ok()? }))
            }
            _ => return None,
        };
        let digest = STANDARD.decode(digest).ok()?.try_into().ok()?;
        Some(Self { digest, stretching, imported: None })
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
            let hash = SecretHash { digest: [77; 32], stretching, imported: None };
            assert_eq!(SecretHash::from_text(&hash.to_text()), Some(hash.clone()));
            assert_eq!(SecretHash::from_text(&format!("{}:1", hash.to_text())), None);
            assert_eq!(format!("{hash:?}"), "SecretHash(…)");
            assert_eq!(hash.is_chosen(), stretching.is_some());
        }
        let imported = SecretHash::imported("$6$a$b");
        assert_eq!(SecretHash::from_text(&imported.to_text()), Some(imported));
        assert_eq!(SecretHash::from_text("c2hvcnQ="), None);
    }

    #[test]
    fn the_former_secret_stays_valid_during_a_rotation() {
        let [current, former] = ["$6$new", "$6$old"].map(SecretHash::imported);
        assert!(current.is_chosen());
        let secrets = Secrets { current: current.clone(), former: Some(former.clone()) };
        assert!(secrets.all().eq([&current, &former]));
    }
}
