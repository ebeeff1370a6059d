//! A certificate authority for `drover dev` and for tests, so that no other tool is needed.
//!
//! Keys are readable only by their owner: files have mode 0600, the folder 0700 (S-47).

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use drover_core::ids::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose,
};
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

use super::{Error, KeyPair};

/// Certificates are valid from this long ago, because clocks of clients may be slow.
const BACKDATED: Duration = Duration::days(1);
/// A CA is valid from here on. It is kept for years, so it must work after a clock that was ahead is corrected.
const EARLY: OffsetDateTime = datetime!(2025-01-01 0:00 UTC);
/// The end of a CA that is made before [`EARLY`], by a clock that was never set. Later dates need another encoding.
const LATE: OffsetDateTime = datetime!(2049-12-31 0:00 UTC);
pub(super) const AUTHORITY_LIFETIME: Duration = Duration::days(3650);
/// Apple's clients refuse a server certificate that is valid for more than 825 days, including [`BACKDATED`].
pub(super) const CERTIFICATE_LIFETIME: Duration = Duration::days(820);
/// Nodes use their certificate both as a server and as a client.
pub(super) const NODE_USAGES: [ExtendedKeyUsagePurpose; 2] =
    [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

/// The name in a node's certificate, by which its peers identify it. It has the number and the generation, so that a
/// wiped node gets a new name.
pub fn node_name(node: NodeId) -> String {
    format!("node-{}-{}.drover", node.number(), node.generation())
}

/// A CA in a folder: `ca.pem` for clients, and `ca.key`.
#[derive(Debug)]
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, rcgen::KeyPair>,
    now: OffsetDateTime,
}

impl Authority {
    /// Opens the CA of a folder, or makes the folder and the CA. New certificates are valid from `now_s`.
    pub fn open_or_create(folder: &Path, now_s: u64) -> Result<Self, Error> {
        make_private_folder(folder)?;
        let now = i64::try_from(now_s)
            .ok()
            .and_then(|now_s| OffsetDateTime::from_unix_timestamp(now_s).ok())
            .ok_or_else(|| Error::file(folder, "the clock is outside the calendar"))?;
        let (certificate, key) = (folder.join("ca.pem"), folder.join("ca.key"));
        let issuer = if certificate.exists() {
            open(&certificate, &key)?
        } else {
            create(&certificate, &key, now)?
        };
        Ok(Self { folder: folder.to_owned(), issuer, now })
    }

    /// The CA certificate, which clients have to trust.
    pub fn certificate(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Makes a server certificate for these host names and addresses, as `server.pem` and `server.key`.
    pub fn issue_server(&self, names: &[String]) -> Result<KeyPair, Error> {
        self.issue("server", names.to_vec(), &[ExtendedKeyUsagePurpose::ServerAuth])
    }

    /// Makes the certificate by which a node and its peers authenticate each other.
    pub fn issue_node(&self, node: NodeId) -> Result<KeyPair, Error> {
        let file = format!("node-{}-{}", node.number(), node.generation());
        self.issue(&file, vec![node_name(node)], &NODE_USAGES)
    }

    /// Writes the key first: after a crash, a certificate without a key would look like a complete pair.
    fn issue(
        &self,
        file: &str,
        names: Vec<String>,
        usages: &[ExtendedKeyUsagePurpose],
    ) -> Result<KeyPair, Error> {
        let params = leaf(names, usages, self.now, CERTIFICATE_LIFETIME)?;
        let key = rcgen::KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let files = KeyPair {
            certificate: self.folder.join(format!("{file}.pem")),
            key: self.folder.join(format!("{file}.key")),
        };
        write_secret(&files.key, &key.serialize_pem())?;
        write_secret(&files.certificate, &certificate.pem())?;
        Ok(files)
    }
}

fn open(certificate: &Path, key: &Path) -> Result<Issuer<'static, rcgen::KeyPair>, Error> {
    let read = |path: &Path| fs::read_to_string(path).map_err(|error| Error::file(path, error));
    let key_pair =
        rcgen::KeyPair::from_pem(&read(key)?).map_err(|error| Error::file(key, error))?;
    Issuer::from_ca_cert_pem(&read(certificate)?, key_pair)
        .map_err(|error| Error::file(certificate, error))
}

fn create(
    certificate: &Path,
    key: &Path,
    now: OffsetDateTime,
) -> Result<Issuer<'static, rcgen::KeyPair>, Error> {
    let mut params = root("Drover development CA", now);
    params.key_usages.push(KeyUsagePurpose::CrlSign);
    let key_pair = rcgen::KeyPair::generate()?;
    let signed = params.self_signed(&key_pair)?;
    write_secret(key, &key_pair.serialize_pem())?;
    write_secret(certificate, &signed.pem())?;
    Ok(Issuer::new(params, key_pair))
}

/// The parameters of a CA that may sign certificates, but no other CAs.
pub(super) fn root(common_name: &str, now: OffsetDateTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    (params.not_before, params.not_after) = lasting_validity(now);
    params
}

/// The dates of a certificate that must still be valid when a wrong clock is corrected.
pub(super) fn lasting_validity(now: OffsetDateTime) -> (OffsetDateTime, OffsetDateTime) {
    (EARLY.min(backdated(now)), if now < EARLY { LATE } else { now + AUTHORITY_LIFETIME })
}

/// rustls refuses a certificate with a date before 1970.
fn backdated(now: OffsetDateTime) -> OffsetDateTime {
    (now - BACKDATED).max(OffsetDateTime::UNIX_EPOCH)
}

/// The parameters of a signed certificate. The first name is also the common name.
pub(super) fn leaf(
    names: Vec<String>,
    usages: &[ExtendedKeyUsagePurpose],
    now: OffsetDateTime,
    lifetime: Duration,
) -> Result<CertificateParams, rcgen::Error> {
    let common_name = names.first().cloned().unwrap_or_default();
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (backdated(now), now + lifetime);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Creates a folder that only its owner can read. An existing folder keeps its mode, because it may have other uses.
pub fn make_private_folder(folder: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|error| Error::file(folder, error))
}

/// Writes a file that only its owner can read. A temporary file is renamed, so that a crash leaves either the old or
/// the new file. On return the file is durable under its name.
pub fn write_secret(path: &Path, text: &str) -> Result<(), Error> {
    let temporary = path.with_extension("new");
    let written = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)
        .and_then(|mut file| {
            // The mode above applies only to a new file.
            file.set_permissions(fs::Permissions::from_mode(0o600))?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        })
        .and_then(|()| fs::rename(&temporary, path))
        .and_then(|()| path.parent().map_or(Ok(()), |folder| fs::File::open(folder)?.sync_all()));
    written.map_err(|error| Error::file(path, error))
}
