//! The hub's own CA. It signs the peer certificates of nodes that have joined or founded a cluster by themselves, and the
//! certificates that self-forming nodes show to devices.
//!
//! It is made with the first token and stored in the meta state, so that any node can answer a join. Anybody who can
//! read a node's data folder can use it, just like the keys of all policies; `docs/decisions/0009` discusses that.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use drover_core::ids::NodeId;
use drover_core::membership::{PrivateKey, Rotation, Signer};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, PublicKeyData as _, SubjectPublicKeyInfo,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use super::authority::{
    AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, NODE_USAGES, lasting_validity, leaf, node_name, root,
};
use super::{Error, common_name, read_certificates};

/// The name of each CA of a hub begins with this.
const HUB_NAME: &str = "Drover hub CA";
/// The CA may only sign names in this domain.
const DOMAIN: &str = "drover";

/// Makes the CA of a cluster, which may sign any host name.
pub fn make_for_hub(now_s: u64) -> Result<Signer, Error> {
    self_signed(&hub_root(now_s))
}

/// Makes the next CA of a hub. Clients that trust only `previous` accept it through the cross-certificate.
pub fn rotate(previous: &Signer, now_s: u64) -> Result<(Signer, Rotation), Error> {
    let mut params = hub_root(now_s);
    let next = self_signed(&params)?;
    params.use_authority_key_identifier_extension = true;
    let cross = issue(previous, params, &key_pair(&next)?.subject_public_key_info())?;
    Ok((next, Rotation { previous: previous.certificate.clone(), cross, adopted: BTreeSet::new() }))
}

fn hub_root(now_s: u64) -> CertificateParams {
    // Clients find an issuer by its name, so two CAs must not have the same one.
    let mut params = root(&format!("{HUB_NAME} {:08x}", rand::random::<u32>()), time_of(now_s));
    // It will sign its successor.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params
}

/// The CAs that a node accepts for peers: those in `file`, with `of_hub` in place of any that a hub has made.
/// `of_hub` is empty while the node does not know the hub's CAs.
pub fn peer_authorities(
    file: &Path,
    of_hub: &[Bytes],
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let mut all = read_certificates(file)?;
    all.retain(|authority| of_hub.is_empty() || !is_of_hub(authority));
    all.extend(of_hub.iter().map(|der| CertificateDer::from(der.to_vec())));
    Ok(all)
}

fn is_of_hub(authority: &[u8]) -> bool {
    let parsed = x509_parser::parse_x509_certificate(authority);
    parsed.is_ok_and(|(_, it)| common_name(&it).is_some_and(|name| name.starts_with(HUB_NAME)))
}

/// Makes a CA that can sign only nodes. `now_s`: seconds since 1970.
pub fn make(now_s: u64) -> Result<Signer, Error> {
    let mut params = root("Drover cluster CA", time_of(now_s));
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(DOMAIN.to_owned())],
        excluded_subtrees: Vec::new(),
    });
    self_signed(&params)
}

fn self_signed(params: &CertificateParams) -> Result<Signer, Error> {
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    Ok(Signer {
        certificate: Bytes::copy_from_slice(certificate.der()),
        key: PrivateKey(key.serialize_der().into()),
    })
}

/// Signs the certificate of a node for the public key that the node has made.
pub fn sign(signer: &Signer, node: NodeId, public_key: &[u8], now_s: u64) -> Result<Bytes, Error> {
    let mut params = leaf(vec![node_name(node)], &NODE_USAGES, time_of(now_s), AUTHORITY_LIFETIME)?;
    // A node whose clock is wrong may renew its own certificate. Its peers must still accept it.
    (params.not_before, params.not_after) = lasting_validity(time_of(now_s));
    issue(signer, params, public_key)
}

/// Signs a certificate for devices and API clients.
pub fn sign_server(
    signer: &Signer,
    names: Vec<String>,
    public_key: &[u8],
    now_s: u64,
) -> Result<Bytes, Error> {
    let usages = [ExtendedKeyUsagePurpose::ServerAuth];
    issue(signer, leaf(names, &usages, time_of(now_s), CERTIFICATE_LIFETIME)?, public_key)
}

fn issue(
    signer: &Signer,
    mut params: CertificateParams,
    public_key: &[u8],
) -> Result<Bytes, Error> {
    // The default depends only on the key, and browsers refuse two certificates with one serial number.
    params.serial_number = Some(rand::random::<u64>().into());
    let authority = CertificateDer::from(signer.certificate.to_vec());
    let issuer = Issuer::from_ca_cert_der(&authority, key_pair(signer)?)?;
    let certificate = params.signed_by(&SubjectPublicKeyInfo::from_der(public_key)?, &issuer)?;
    Ok(Bytes::copy_from_slice(certificate.der()))
}

pub fn key_pair(signer: &Signer) -> Result<KeyPair, Error> {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(signer.key.0.to_vec()));
    Ok(KeyPair::try_from(&key)?)
}

/// SHA-256. Secrets and keys are stored and compared in this form.
pub fn digest(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(bytes))
}

/// If the clock is outside the calendar, the certificates will not be accepted.
pub(super) fn time_of(now_s: u64) -> OffsetDateTime {
    let seconds = i64::try_from(now_s).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}
