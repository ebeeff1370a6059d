//! Logins with SCRAM-SHA-256 (RFC 5802, RFC 7677). The user is an access policy, the password one of its two keys in base64.
//!
//! The key never crosses the network, which matters because many clients do not check the hub's certificate.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_base::credentials::keys;
use drover_core::definitions::Policy;
use ring::pbkdf2;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// The only mechanism on offer.
pub(super) const MECHANISM: &str = "SCRAM-SHA-256";
/// The least that RFC 7677 allows. Keys are random, so more rounds would add nothing.
const ROUNDS: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");

/// A login after the client's first message.
#[derive(Debug)]
pub(super) struct Exchange {
    header: String,
    first: String,
    /// The answer to the first message.
    pub(super) challenge: String,
    nonce: String,
    salt: [u8; 16],
}

impl Exchange {
    /// `None`: not a first message, or one that asks for more than is on offer.
    pub(super) fn begin(message: &str) -> Option<Self> {
        // The header is `n,,` or `y,,`: without channel binding.
        let is_header = |header: &str| ["n,", "y,"].iter().any(|flag| header.starts_with(flag));
        let end = message.match_indices(',').nth(1)?.0 + 1;
        let (header, first) = message.split_at(end);
        let given = first.split(',').find_map(|part| part.strip_prefix("r="))?;
        let nonce = format!("{given}{}", STANDARD.encode(rand::random::<[u8; 18]>()));
        let salt: [u8; 16] = rand::random();
        let challenge = format!("r={nonce},s={},i={ROUNDS}", STANDARD.encode(salt));
        let exchange =
            Self { header: header.to_owned(), first: first.to_owned(), challenge, nonce, salt };
        is_header(header).then_some(exchange)
    }

    /// Checks the client's last message. Answers the proof that the hub knows the key, too. Without a policy the check takes as long
    /// and fails.
    pub(super) fn finish(&self, message: &str, policy: Option<&Policy>) -> Option<String> {
        let (unsigned, proof) = message.rsplit_once(",p=")?;
        let proof = STANDARD.decode(proof).ok()?;
        let expected = format!("c={},r={}", STANDARD.encode(&self.header), self.nonce);
        let said = format!("{},{},{unsigned}", self.first, self.challenge);
        let keys = policy.map_or([&b""[..]; 2], |policy| {
            [policy.primary.as_bytes(), policy.secondary.as_bytes()]
        });
        let answers = keys.map(|key| self.answer(key, &said, &proof));
        let answer = answers.into_iter().flatten().next();
        answer.filter(|_| policy.is_some() && unsigned == expected)
    }

    fn answer(&self, key: &[u8], said: &str, proof: &[u8]) -> Option<String> {
        let salted = salted_password(key, &self.salt);
        let client_key = sign(&salted, "Client Key");
        let stored_key = Sha256::digest(&client_key);
        let signature = sign(&stored_key, said);
        let expected: Vec<u8> = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_right = bool::from(expected.ct_eq(proof));
        is_right.then(|| STANDARD.encode(sign(&sign(&salted, "Server Key"), said)))
    }
}

/// The password is base64, so it needs no normalization.
fn salted_password(key: &[u8], salt: &[u8]) -> [u8; 32] {
    let (password, mut salted) = (STANDARD.encode(key), [0; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt, password.as_bytes(), &mut salted);
    salted
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    keys::hmac(key, &[text]).to_vec()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use drover_core::device::Key;

    use super::*;

    fn policy() -> Policy {
        let key = |byte| Key::new(vec![byte; 32]).expect("32 bytes");
        Policy { primary: key(1), secondary: key(2), permissions: BTreeSet::new(), scope: None }
    }

    /// A client's last message, made with this key.
    fn last(exchange: &Exchange, key: &[u8]) -> String {
        let salted = salted_password(key, &exchange.salt);
        let unsigned = format!("c=biws,r={}", exchange.nonce);
        let said = format!("n=,r=abc,{},{unsigned}", exchange.challenge);
        let client_key = sign(&salted, "Client Key");
        let signature = sign(&Sha256::digest(&client_key), &said);
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        format!("{unsigned},p={}", STANDARD.encode(proof))
    }

    #[test]
    fn either_key_opens_and_no_other() {
        let exchange = Exchange::begin("n,,n=,r=abc").expect("a first message");
        let opens = |key: &[u8], policy: Option<&Policy>| {
            exchange.finish(&last(&exchange, key), policy).is_some()
        };
        assert!(opens(&[1; 32], Some(&policy())) && opens(&[2; 32], Some(&policy())));
        assert!(!opens(&[3; 32], Some(&policy())) && !opens(b"", None) && !opens(&[1; 32], None));
    }

    #[test]
    fn a_proof_is_good_for_one_login() {
        let exchange = Exchange::begin("n,,n=,r=abc").expect("a first message");
        let again = Exchange::begin("n,,n=,r=abc").expect("a first message");
        assert!(again.finish(&last(&exchange, &[1; 32]), Some(&policy())).is_none());
        for wrong in ["", "n,,", "p=tls-server-end-point,,n=,r=abc", "n,"] {
            assert!(Exchange::begin(wrong).is_none(), "{wrong}");
        }
    }
}
