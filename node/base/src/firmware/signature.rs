//! The signature of an image or a delta: Ed25519 (RFC 8032) over a line of text that names it and has its SHA-256.
//!
//! The hub can therefore check a signature before it receives the image. Keys are PEM files as in
//! RFC 8410, which OpenSSL reads and writes.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::definitions::{Firmware, SigningKey};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

use crate::tls::{self, Error};
use crate::user_input;

pub const SIGNATURE_BYTES: usize = 64;
/// The DER before the seed of a private key. This is version 1 of PKCS #8: ring writes version 2, which OpenSSL 3.0 cannot read.
const PRIVATE_KEY_PREFIX: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The text that is signed for an image. `id` is `name:version`, and `sha256` is lower-case hex.
pub fn image_statement(id: &str, sha256: &str, hardware: &[String], from: &[String]) -> String {
    let compatibility = Firmware::compatibility(hardware, from);
    let space = if compatibility.is_empty() { "" } else { " " };
    format!("drover-firmware {id} {sha256}{space}{compatibility}")
}

/// The text that is signed for a delta from the version `from`.
pub fn delta_statement(id: &str, image_sha256: &str, from: &str, sha256: &str) -> String {
    format!("drover-delta {id} {image_sha256} {from} {sha256}")
}

#[derive(Debug)]
pub struct PrivateKey(Ed25519KeyPair);

impl PrivateKey {
    /// A new key, and its PEM.
    pub fn generate() -> (Self, String) {
        let seed: [u8; 32] = rand::random();
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a key");
        (Self(pair), pem("PRIVATE KEY", &[PRIVATE_KEY_PREFIX, &seed].concat()))
    }

    pub fn read(path: &Path) -> Result<Self, Error> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(tls::read_key(path)?.secret_der());
        let advice = "this is not an Ed25519 key: create one with drover firmware keygen";
        pair.map(Self).map_err(|_| Error::file(path, advice))
    }

    pub fn public_pem(&self) -> String {
        pem("PUBLIC KEY", &[SigningKey::DER_PREFIX, self.0.public_key().as_ref()].concat())
    }

    /// The signature as base64.
    pub fn sign(&self, statement: &str) -> String {
        STANDARD.encode(self.0.sign(statement.as_bytes()))
    }
}

/// Whether `signature`, which is base64, was made with the private half of this key.
pub fn verifies(public_key: &[u8], statement: &str, signature: &str) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, public_key);
    STANDARD
        .decode(signature)
        .is_ok_and(|signature| key.verify(statement.as_bytes(), &signature).is_ok())
}

/// The signature in a file as base64. The file has its bytes, as OpenSSL writes them, or their base64.
pub fn of_file(content: Vec<u8>) -> Option<String> {
    let bytes = match content.len() {
        SIGNATURE_BYTES => content,
        _ => user_input::base64(&user_input::text(content).ok()?)?,
    };
    (bytes.len() == SIGNATURE_BYTES).then(|| STANDARD.encode(bytes))
}

/// The DER of these keys fits on one line.
fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_holds_for_one_key_product_version_and_hash() {
        let [(key, _), (other, _)] = [(); 2].map(|()| PrivateKey::generate());
        let (public, signed) =
            (key.0.public_key().as_ref(), image_statement("pump:1", "aa", &[], &[]));
        let signature = key.sign(&signed);
        assert!(verifies(public, &signed, &signature));
        for (id, sha256) in [("fan:1", "aa"), ("pump:2", "aa"), ("pump:1", "bb")] {
            assert!(!verifies(public, &image_statement(id, sha256, &[], &[]), &signature));
        }
        assert!(!verifies(other.0.public_key().as_ref(), &signed, &signature));
        assert!(!verifies(public, &signed, ""));
    }

    #[test]
    fn a_name_of_hardware_cannot_pass_for_two_entries() {
        let statement = image_statement("p:1", "aa", &["b from=1%".into()], &["2.*".into()]);
        assert_eq!(statement, "drover-firmware p:1 aa hardware=b%20from=1%25 from=2.*");
    }

    #[test]
    fn a_file_has_a_signature_as_bytes_or_as_base64() {
        let text = STANDARD.encode([0xfe; SIGNATURE_BYTES]);
        assert_eq!(of_file(vec![0xfe; SIGNATURE_BYTES]), Some(text.clone()));
        assert_eq!(of_file(format!("{}\n{}\n", &text[..76], &text[76..]).into()), Some(text));
        assert_eq!(of_file(vec![0xfe; SIGNATURE_BYTES + 1]), None);
        assert_eq!(of_file(b"AAAA".to_vec()), None);
    }
}
