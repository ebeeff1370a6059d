//! Wraps an HMAC key so that only one TPM can import it (TPM 2.0 Library, part 1: "Duplication", "Credential Protection"; the
//! structures are in part 2).
//!
//! The key is encrypted twice: for the storage root key, and with an inner key. The TPM reveals the inner key only if it has both
//! the endorsement key and that storage root key. The hub uses no private RSA key.

use aes::Aes128;
use aes::cipher::{AsyncStreamCipher as _, KeyIvInit as _};
use drover_core::device::Key;
use hmac::{Hmac, Mac};
use rsa::rand_core::OsRng;
use rsa::{BigUint, Oaep, RsaPublicKey};
use sha2::{Digest as _, Sha256};

const DIGEST_BYTES: usize = 32;
const AES_KEY_BYTES: usize = 16;
const MODULUS_BYTES: usize = 256;
const EXPONENT: u32 = 65_537;
/// `TPM_ALG_RSA`, and `TPM_ALG_SHA256` for the name.
const RSA_KEY: [u8; 4] = [0x00, 0x01, 0x00, 0x0b];
/// `TPMS_RSA_PARMS` before the exponent: AES, 128 bits, CFB, no scheme, 2048 bits.
const RSA_PARAMETERS: [u8; 10] = [0x00, 0x06, 0x00, 0x80, 0x00, 0x43, 0x00, 0x10, 0x08, 0x00];
/// `fixedTPM`, `fixedParent`, `restricted` and `decrypt`: the key cannot leave its TPM, and reveals nothing that it decrypts.
const STORAGE_ATTRIBUTES: u32 = 0x0003_0012;
const KEYED_HASH: [u8; 2] = [0x00, 0x08];
const SHA256: [u8; 2] = [0x00, 0x0b];
const HMAC: [u8; 2] = [0x00, 0x05];
/// `userWithAuth`, `noDA` and `sign`.
const HMAC_ATTRIBUTES: u32 = 0x0004_0440;

/// Why bytes cannot be used as a key of a TPM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "use the TPM2B_PUBLIC of a storage key with RSA 2048, SHA-256 and AES 128, as base64: Azure's tools print it"
)]
pub struct UnfitKey;

/// An endorsement key or a storage root key of the TCG's default template, which all of Azure's SDKs use.
#[derive(Debug)]
pub struct PublicKey {
    name: Vec<u8>,
    rsa: RsaPublicKey,
}

impl PublicKey {
    /// Reads a `TPM2B_PUBLIC`.
    pub fn parse(bytes: &[u8]) -> Result<Self, UnfitKey> {
        Self::read(bytes).ok_or(UnfitKey)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (public, []) = split_sized(bytes)? else { return None };
        let (attributes, rest) = public.strip_prefix(&RSA_KEY)?.split_first_chunk()?;
        let (_policy, rest) = split_sized(rest)?;
        let (exponent, rest) = rest.strip_prefix(&RSA_PARAMETERS)?.split_first_chunk()?;
        let (modulus, []) = split_sized(rest)? else { return None };
        let is_fit = u32::from_be_bytes(*attributes) & STORAGE_ATTRIBUTES == STORAGE_ATTRIBUTES
            && matches!(u32::from_be_bytes(*exponent), 0 | EXPONENT)
            && modulus.len() == MODULUS_BYTES
            && modulus[0] != 0;
        let rsa = RsaPublicKey::new(BigUint::from_bytes_be(modulus), EXPONENT.into()).ok()?;
        is_fit.then(|| Self { name: name(public), rsa })
    }

    /// The outer wrapper: a secret that is bound to the object of this name, and then the seed that opens it.
    fn protect(&self, label: &str, name: &[u8], secret: Vec<u8>) -> Vec<u8> {
        let seed: [u8; DIGEST_BYTES] = rand::random();
        let encrypted = encrypt(kdf_a(&seed, b"STORAGE\0", name), secret);
        let integrity =
            mac(&kdf_a::<DIGEST_BYTES>(&seed, b"INTEGRITY\0", &[]), &[&encrypted, name]);
        let padding = Oaep::new_with_label::<Sha256, _>(label);
        let seed = self.rsa.encrypt(&mut OsRng, padding, &seed).expect("a seed fits in 2048 bits");
        [sized(&[sized(&integrity), encrypted].concat()), sized(&seed)].concat()
    }
}

/// Azure's `authenticationKey`: the arguments of `TPM2_ActivateCredential`, those of `TPM2_Import`, and an unused buffer.
pub fn wrap(key: &Key, endorsement: &PublicKey, storage_root: &PublicKey) -> Vec<u8> {
    let (key, empty) = (key.as_bytes(), sized(&[]));
    let obfuscation: [u8; DIGEST_BYTES] = rand::random();
    let unique = sized(&Sha256::digest([&obfuscation, key].concat()));
    let attributes = HMAC_ATTRIBUTES.to_be_bytes();
    let public = [&KEYED_HASH[..], &SHA256, &attributes, &empty, &HMAC, &SHA256, &unique].concat();
    let sensitive = sized(&[&KEYED_HASH[..], &empty, &sized(&obfuscation), &sized(key)].concat());
    let name = name(&public);
    let integrity = sized(&Sha256::digest([&sensitive[..], &name].concat()));
    let inner_key: [u8; AES_KEY_BYTES] = rand::random();
    let inner = encrypt(inner_key, [integrity, sensitive].concat());
    let credential = endorsement.protect("IDENTITY\0", &storage_root.name, sized(&inner_key));
    let duplicate = storage_root.protect("DUPLICATE\0", &name, inner);
    [credential, duplicate, sized(&public), empty].concat()
}

/// A `TPM2B`: two bytes of length, then the content.
fn sized(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u16).to_be_bytes(), content].concat()
}

/// The content of a `TPM2B`, and the bytes after it.
fn split_sized(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

fn name(public: &[u8]) -> Vec<u8> {
    [&SHA256[..], &Sha256::digest(public)].concat()
}

fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mac = <Hmac<Sha256> as Mac>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(parts.concat()).finalize().into_bytes().into()
}

/// `KDFa` (NIST SP 800-108, counter mode), for keys that are no longer than one digest.
fn kdf_a<const BYTES: usize>(seed: &[u8], label: &[u8], context: &[u8]) -> [u8; BYTES] {
    let [counter, bits] = [1, BYTES as u32 * 8].map(u32::to_be_bytes);
    *mac(seed, &[&counter, label, context, &bits]).first_chunk().expect("at most one digest")
}

/// AES-CFB. The initialization vector is zero, because each key is used once.
fn encrypt(key: [u8; AES_KEY_BYTES], mut bytes: Vec<u8>) -> Vec<u8> {
    cfb_mode::Encryptor::<Aes128>::new(&key.into(), &[0; 16].into()).encrypt(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn public(attributes: u32, modulus: &[u8]) -> Vec<u8> {
        let (attributes, policy) = (attributes.to_be_bytes(), sized(&[]));
        sized(
            &[&RSA_KEY[..], &attributes, &policy, &RSA_PARAMETERS, &[0; 4], &sized(modulus)]
                .concat(),
        )
    }

    #[test]
    fn only_a_whole_storage_key_is_accepted() {
        let whole = public(STORAGE_ATTRIBUTES, &[0xff; MODULUS_BYTES]);
        assert!(PublicKey::parse(&whole).is_ok());
        for length in 2..whole.len() {
            assert!(PublicKey::parse(&sized(&whole[2..length])).is_err(), "{length}");
        }
        assert!(PublicKey::parse(&public(0x0002_0000, &[0xff; MODULUS_BYTES])).is_err());
        assert!(PublicKey::parse(&public(STORAGE_ATTRIBUTES, &[0; MODULUS_BYTES])).is_err());
    }
}
