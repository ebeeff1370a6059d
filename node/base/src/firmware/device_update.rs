//! Signed manifests for the agents of Azure Device Update.
//!
//! The chain has three links, all RS256 (RFC 7518):
//!
//! 1. Each root key signs the root key package, which lists the root keys.
//! 2. One root key signs the signing key, as a JWS with the name `sjwk`.
//! 3. The signing key signs the SHA-256 of the manifest, as a JWS with the `sjwk` in its header.
//!
//! The first two are a [`Chain`]. It is made once, so the root keys can stay offline.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair, RsaPublicKeyComponents,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::tls::{self, Error};

const ALGORITHM: &str = "RS256";
/// 65537. Agents accept no other.
const EXPONENT: [u8; 3] = [1, 0, 1];
/// The manifest and its signature are strings in a twin.
const TEXT_BYTES_MAX: usize = 4096;
/// Bounds the hub's work to verify a package.
pub const ROOT_KEYS_MAX: usize = 4;
const PACKAGE_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub struct RsaKey(RsaKeyPair);

/// The public links between root keys and one signing key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Chain {
    pub sjwk: String,
    pub root_key_package: String,
}

/// The file of an update.
#[derive(Debug, Clone, Copy)]
pub struct File<'a> {
    pub name: &'a str,
    pub size: u64,
    pub sha256: &'a [u8],
}

/// An update with one step and one file.
#[derive(Debug)]
pub struct Update<'a> {
    pub provider: &'a str,
    pub name: &'a str,
    pub version: &'a str,
    pub manufacturer: &'a str,
    pub model: &'a str,
    pub handler: &'a str,
    pub handler_properties: BTreeMap<&'a str, &'a str>,
    pub file: File<'a>,
    /// RFC 3339.
    pub created: &'a str,
}

impl RsaKey {
    pub fn read(path: &Path) -> Result<Self, Error> {
        let key = tls::read_key(path)?;
        let der = key.secret_der();
        let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok();
        let advice = "use an RSA key with the exponent 65537, as from openssl genrsa 3072";
        let key = pair.map(Self).filter(|key| key.public().e == EXPONENT);
        key.ok_or_else(|| Error::file(path, advice))
    }

    fn public(&self) -> RsaPublicKeyComponents<Vec<u8>> {
        self.0.public().into()
    }

    /// The signature as base64url.
    fn sign(&self, text: &str) -> String {
        let mut signature = vec![0; self.0.public().modulus_len()];
        self.0
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature)
            .expect("the signature has the length of the modulus");
        URL_SAFE_NO_PAD.encode(signature)
    }

    /// A JWS in compact form (RFC 7515).
    fn jws(&self, header: Value, payload: Value) -> String {
        let signed = [header, payload].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = signed.join(".");
        format!("{signed}.{}", self.sign(&signed))
    }
}

impl Chain {
    /// `roots` are by id. The first one signs `key`. `None` if there is no root.
    pub fn new(
        roots: &BTreeMap<String, RsaKey>,
        key: &RsaKey,
        package_version: u32,
        now_s: u64,
    ) -> Option<Self> {
        let (id, root) = roots.first_key_value()?;
        // Agents read this modulus as plain base64, unlike RFC 7518 and unlike those in the package.
        let n = key.public().n;
        let kid = hex::encode(&Sha256::digest(&n)[..8]);
        let jwk = json!({ "kty": "RSA", "n": STANDARD.encode(n), "e": "AQAB", "alg": ALGORITHM, "kid": kid });
        let sjwk = root.jws(json!({ "alg": ALGORITHM, "kid": id }), jwk);

        let public = |root: &RsaKey| json!({ "keyType": "RSA", "n": URL_SAFE_NO_PAD.encode(root.public().n), "e": 65537 });
        let root_keys: BTreeMap<_, _> = roots.iter().map(|(id, root)| (id, public(root))).collect();
        let protected = json!({
            "version": package_version,
            "published": now_s,
            "disabledRootKeys": [],
            "disabledSigningKeys": [],
            "rootKeys": root_keys,
        });
        // Agents find the signature of a key by the key's position.
        let signed =
            |root: &RsaKey| json!({ "alg": ALGORITHM, "sig": root.sign(&protected.to_string()) });
        let signatures: Vec<_> = roots.values().map(signed).collect();
        let package = json!({ "protected": protected, "signatures": signatures });
        Some(Self { sjwk, root_key_package: package.to_string() })
    }

    /// The `updateManifestSignature`. `key` must be the chain's signing key.
    pub fn sign(&self, key: &RsaKey, manifest: &str) -> String {
        let header = json!({ "alg": ALGORITHM, "sjwk": self.sjwk });
        key.jws(header, json!({ "sha256": STANDARD.encode(Sha256::digest(manifest)) }))
    }
}

impl Update<'_> {
    pub fn manifest(&self) -> String {
        let File { name, size, sha256 } = self.file;
        let mut properties = self.handler_properties.clone();
        properties.entry("installedCriteria").or_insert(self.version);
        let step =
            json!({ "handler": self.handler, "files": ["f1"], "handlerProperties": properties });
        let hashes = json!({ "sha256": STANDARD.encode(sha256) });
        let manifest = json!({
            "manifestVersion": "5",
            "updateId": { "provider": self.provider, "name": self.name, "version": self.version },
            "compatibility": [{ "deviceManufacturer": self.manufacturer, "deviceModel": self.model }],
            "instructions": { "steps": [step] },
            "files": { "f1": { "fileName": name, "sizeInBytes": size, "hashes": hashes } },
            "createdDateTime": self.created,
        });
        manifest.to_string()
    }
}

/// Checks that a manifest describes this version and no other file. Returns what is wrong.
pub fn check_manifest(manifest: &str, version: &str, file: File<'_>) -> Result<(), &'static str> {
    require(manifest.len() <= TEXT_BYTES_MAX, "the manifest is longer than 4096 bytes")?;
    let manifest: Value =
        drover_core::json::from_str(manifest).or(Err("the manifest is not JSON"))?;
    // A device reports the `updateId` that it has installed, and the hub takes its version from that.
    require(manifest["updateId"]["version"] == version, "the manifest is for another version")?;
    let files: Vec<_> =
        manifest["files"].as_object().into_iter().flat_map(|all| all.values()).collect();
    let [named] = files[..] else { return Err("the manifest must name exactly one file") };
    let is_same = named["sizeInBytes"] == file.size
        && named["hashes"]["sha256"] == STANDARD.encode(file.sha256);
    require(is_same, "the manifest names a file with another size or SHA-256")
}

/// Checks the three links of the chain. Only a device knows whether it trusts the root keys.
pub fn check_signature(manifest: &str, signature: &str, package: &str) -> Result<(), &'static str> {
    require(signature.len() <= TEXT_BYTES_MAX, "the signature is longer than 4096 bytes")?;
    let roots = root_keys(package)?;
    let outer = Jws::parse(signature).ok_or("the signature is not a JWS with RS256")?;
    let sjwk = outer.header["sjwk"].as_str().and_then(Jws::parse);
    let sjwk = sjwk.ok_or("the signature's header has no sjwk with RS256")?;
    let root = sjwk.header["kid"].as_str().and_then(|id| roots.get(id));
    let root = root.ok_or("the sjwk names a root key that is not in the package")?;
    require(verifies(root, sjwk.signed, sjwk.signature), "the root key has not signed the sjwk")?;
    let key = sjwk.payload["n"].as_str().and_then(|n| STANDARD.decode(n).ok());
    let key = key.filter(|_| sjwk.payload["e"] == "AQAB");
    let key = key.ok_or("the sjwk needs n as plain base64, and e as AQAB")?;
    let is_signed = verifies(&key, outer.signed, outer.signature);
    require(is_signed, "the manifest is signed by another key than the one in the chain")?;
    let is_same = outer.payload["sha256"] == STANDARD.encode(Sha256::digest(manifest));
    require(is_same, "the signature is for another manifest")
}

/// The moduli of the root keys by id, if each key has signed the package.
fn root_keys(package: &str) -> Result<BTreeMap<String, Vec<u8>>, &'static str> {
    #[derive(Deserialize)]
    struct Package<'a> {
        #[serde(borrow)]
        protected: &'a RawValue,
        signatures: Vec<Value>,
    }
    const UNREADABLE: &str = "the root key package needs protected.rootKeys and signatures";
    require(package.len() <= PACKAGE_BYTES_MAX, "the root key package is longer than 16 KiB")?;
    let Package { protected, signatures } =
        drover_core::json::from_str(package).or(Err(UNREADABLE))?;
    let signed: String = protected.get().split_whitespace().collect();
    let protected: Value = drover_core::json::from_str(&signed).or(Err(UNREADABLE))?;
    let roots = protected["rootKeys"].as_object().ok_or(UNREADABLE)?;
    let is_small = roots.len().max(signatures.len()) <= ROOT_KEYS_MAX;
    require(is_small, "the root key package has more than 4 keys")?;
    let checked = roots.iter().map(|(id, root)| {
        let n = root["n"].as_str().and_then(base64url).ok_or(UNREADABLE)?;
        let mut all = signatures.iter().filter_map(|signature| signature["sig"].as_str());
        let has_signed = all.any(|signature| verifies(&n, &signed, signature));
        require(has_signed, "a root key has not signed the root key package")?;
        Ok((id.clone(), n))
    });
    checked.collect()
}

struct Jws<'a> {
    header: Value,
    payload: Value,
    signed: &'a str,
    signature: &'a str,
}

impl<'a> Jws<'a> {
    fn parse(compact: &'a str) -> Option<Self> {
        let (signed, signature) = compact.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let json = |part| drover_core::json::from_slice::<Value>(&base64url(part)?).ok();
        let header = json(header).filter(|header| header["alg"] == ALGORITHM)?;
        Some(Self { header, payload: json(payload)?, signed, signature })
    }
}

fn verifies(modulus: &[u8], text: &str, signature: &str) -> bool {
    // Other tools keep the zero that DER puts before a modulus.
    let n = modulus.strip_prefix(&[0]).unwrap_or(modulus);
    let key = RsaPublicKeyComponents { n, e: &EXPONENT[..] };
    base64url(signature).is_some_and(|signature| {
        key.verify(&RSA_PKCS1_2048_8192_SHA256, text.as_bytes(), &signature).is_ok()
    })
}

fn base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn require(holds: bool, problem: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(problem) }
}
