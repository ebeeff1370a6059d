//! The hashes in mosquitto's password files: salted SHA-512 (`$6$`), PBKDF2 (`$7$`) and Argon2id.
//!
//! Anyone who knows a user's name can make a node compute its hash, on the pool that all logins share. So a hash that takes much
//! longer than the hub's own is refused.

use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::pbkdf2;
use sha2::{Digest as _, Sha512};
use subtle::ConstantTimeEq as _;

/// mosquitto uses 101, and 1,000 since version 2.1.
const ITERATIONS_MAX: u32 = 100_000;
/// Memory times passes. mosquitto uses 47,104 KiB and one pass.
const ARGON2_KIB_MAX: u64 = 65_536;
const SALT_BYTES_MAX: usize = 64;
const DIGEST_BYTES: usize = 64;
/// Longer than any hash with these limits.
const TEXT_BYTES_MAX: usize = 256;

/// The advice for a person who has given a hash in the place of a password.
pub const NOT_A_PASSWORD: &str =
    "this is the hash of a password: give the password itself, or use drover import mosquitto";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHash {
    #[error("the hash is damaged, or is none of mosquitto's forms $6$, $7$ and $argon2id$")]
    Malformed,
    #[error(
        "the hash has more than {ITERATIONS_MAX} iterations, so its checks would delay other logins"
    )]
    TooManyIterations,
    #[error(
        "the hash takes more than {ARGON2_KIB_MAX} KiB in all passes, so its checks would delay other logins"
    )]
    TooMuchMemory,
}

/// A hash that is cheap enough to check.
pub struct Hash {
    function: Function,
    salt: Vec<u8>,
    digest: Vec<u8>,
}

enum Function {
    Sha512,
    Pbkdf2(NonZeroU32),
    Argon2id(Params),
}

/// Whether a text has the form of a hash, even a costly or a damaged one.
pub fn looks_like_hash(text: &str) -> bool {
    let rest = ["$6$", "$7$", "$argon2id$"].iter().find_map(|prefix| text.strip_prefix(*prefix));
    rest.is_some_and(|rest| rest.contains('$') && rest.len() > 40)
}

impl Hash {
    pub fn parse(text: &str) -> Result<Self, InvalidHash> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(InvalidHash::Malformed);
        }
        let (function, salt, digest) = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "6", salt, digest] => (Function::Sha512, salt, digest),
            ["", "7", iterations, salt, digest] => (Function::pbkdf2(iterations)?, salt, digest),
            ["", "argon2id", "v=19", costs, salt, digest] => {
                (Function::argon2id(costs)?, salt, digest)
            }
            _ => return Err(InvalidHash::Malformed),
        };
        let decode = |part: &str| {
            STANDARD_NO_PAD.decode(part.trim_end_matches('=')).map_err(|_| InvalidHash::Malformed)
        };
        let (salt, digest) = (decode(salt)?, decode(digest)?);
        let shortest = if matches!(function, Function::Argon2id(_)) { 16 } else { DIGEST_BYTES };
        let is_whole = (8..=SALT_BYTES_MAX).contains(&salt.len())
            && (shortest..=DIGEST_BYTES).contains(&digest.len());
        if is_whole { Ok(Self { function, salt, digest }) } else { Err(InvalidHash::Malformed) }
    }

    /// Compares in constant time.
    pub fn is_of(&self, password: &[u8]) -> bool {
        let (salt, mut digest) = (&self.salt[..], vec![0; self.digest.len()]);
        match &self.function {
            Function::Sha512 => {
                digest.copy_from_slice(
                    &Sha512::new_with_prefix(password).chain_update(salt).finalize(),
                );
            }
            Function::Pbkdf2(iterations) => {
                pbkdf2::derive(
                    pbkdf2::PBKDF2_HMAC_SHA512,
                    *iterations,
                    salt,
                    password,
                    &mut digest,
                );
            }
            // The crate's own parser refuses salts as long as mosquitto's.
            Function::Argon2id(params) => {
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params.clone());
                if argon2.hash_password_into(password, salt, &mut digest).is_err() {
                    return false;
                }
            }
        }
        digest.as_slice().ct_eq(&self.digest).into()
    }
}

impl Function {
    fn pbkdf2(iterations: &str) -> Result<Self, InvalidHash> {
        let iterations: NonZeroU32 = iterations.parse().map_err(|_| InvalidHash::Malformed)?;
        if iterations.get() > ITERATIONS_MAX {
            return Err(InvalidHash::TooManyIterations);
        }
        Ok(Self::Pbkdf2(iterations))
    }

    /// Reads `m=47104,t=1,p=1`.
    fn argon2id(costs: &str) -> Result<Self, InvalidHash> {
        let mut costs = costs.split(',');
        let numbers =
            ["m=", "t=", "p="].map(|name| costs.next()?.strip_prefix(name)?.parse::<u32>().ok());
        let ([Some(kib), Some(passes), Some(lanes @ 1..=64)], None) = (numbers, costs.next())
        else {
            return Err(InvalidHash::Malformed);
        };
        if u64::from(kib) * u64::from(passes) > ARGON2_KIB_MAX {
            return Err(InvalidHash::TooMuchMemory);
        }
        Params::new(kib, passes, lanes, None)
            .map(Self::Argon2id)
            .map_err(|_| InvalidHash::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `winter`. `mosquitto_passwd` has made the first two, and the library that it uses for Argon2id the third.
    const HASHES: [&str; 3] = [
        "$6$xOpBWW8x0vdzmsuM$OHQLYwFRhUj4fSYMIiLHrkJ5I1/4o5m2p2gowXHxUmXI54mpLywJhDtwc74lGrnVwBInHCiwX7V4h9uD8EB3tw==",
        "$7$101$lVoWUG/0wti4+Vbv$2tw3JZeHHDxytT1Jp0hbUioFv+u59pEDIaB+TUp+gH44AdBHw0ah2+u3a/4ciIJ+ZdCHUQ7N6nhp9hTpmI5gwg==",
        "$argon2id$v=19$m=64,t=1,p=1$AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4vMDEyMzQ1Njc4OTo7PD0+Pw\
         $lILxh8UjC+l1LGq7LTPuXLic+r+EWWi5onbbuvAq+E1xFVdtdR3ztmPC776Gq5V3/lmHRsvjCoYoCR24CJKi3g",
    ];

    #[test]
    fn each_hash_of_mosquitto_opens_with_its_password_only() {
        for text in HASHES {
            let hash = Hash::parse(text).expect(text);
            assert!(hash.is_of(b"winter") && !hash.is_of(b"summer"), "{text}");
            assert!(looks_like_hash(text));
        }
        assert!(!looks_like_hash("$7$ecret$"));
    }

    #[test]
    fn a_costly_or_damaged_hash_is_refused() {
        for (index, part, replacement, expected) in [
            (0, "OHQL", "", Some(InvalidHash::Malformed)),
            (0, "$6$", "$5$", Some(InvalidHash::Malformed)),
            (1, "$101$", "$0$", Some(InvalidHash::Malformed)),
            (1, "$101$", "$100000$", None),
            (1, "$101$", "$2000000000$", Some(InvalidHash::TooManyIterations)),
            (2, "m=64", "m=47104", None),
            (2, "m=64", "m=4000000000", Some(InvalidHash::TooMuchMemory)),
            (2, "t=1", "t=4000000000", Some(InvalidHash::TooMuchMemory)),
            (2, "m=64,t=1", "m=4000000000,t=0", Some(InvalidHash::Malformed)),
            (2, "p=1", "p=4000000000", Some(InvalidHash::Malformed)),
        ] {
            let text = HASHES[index].replace(part, replacement);
            assert_eq!(Hash::parse(&text).err(), expected, "{replacement}");
        }
    }
}
