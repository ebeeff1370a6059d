//! Issues and renews the certificates that a node signs for itself with the hub's CA.
//!
//! Each member has the CA's key in its own store. So renewal needs no quorum, and also works after a certificate has expired.

use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use drover_base::tls::authority::{make_private_folder, node_name, write_secret};
use drover_base::tls::{Error, KeyPair, pem, read_certificates, read_key, signer};
use drover_core::ids::NodeId;
use drover_core::membership::Signer;
use rcgen::PublicKeyData as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

/// Earlier than the alarm about expiring certificates.
const RENEW_BEFORE_S: u64 = 60 * 24 * 60 * 60;

/// The CA that signs, at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Renewal<'a> {
    pub(crate) signer: &'a Signer,
    /// During a rotation, each chain ends with the cross-certificate.
    pub(crate) cross: Option<&'a Bytes>,
    pub(crate) now_s: u64,
}

impl Renewal<'_> {
    /// Issues the certificate for devices if it is due. Returns whether it was.
    pub(crate) fn server(&self, files: &KeyPair, names: &[String]) -> Result<bool, Error> {
        let sign = |key: &[u8]| signer::sign_server(self.signer, names.to_vec(), key, self.now_s);
        self.renew(files, names, sign)
    }

    /// The same for the certificate that the node shows to its peers.
    pub(crate) fn peer(&self, files: &KeyPair, node: NodeId) -> Result<bool, Error> {
        let sign = |key: &[u8]| signer::sign(self.signer, node, key, self.now_s);
        self.renew(files, &[node_name(node)], sign)
    }

    fn renew(
        &self,
        files: &KeyPair,
        names: &[String],
        sign: impl Fn(&[u8]) -> Result<Bytes, Error>,
    ) -> Result<bool, Error> {
        complete(files)?;
        let chain = read_certificates(&files.certificate).unwrap_or_default();
        let key = match self.is_valid(&chain, names) {
            Some(true) => return Ok(false),
            Some(false) => rcgen::KeyPair::try_from(&read_key(&files.key)?)?,
            // The node's key may have leaked together with the previous CA.
            None => rcgen::KeyPair::generate()?,
        };
        let leaf = sign(&key.subject_public_key_info())?;
        let chain: String = [&leaf].into_iter().chain(self.cross).map(|der| pem(der)).collect();
        files.key.parent().map_or(Ok(()), make_private_folder)?;
        write_secret(&files.key, &(key.serialize_pem() + &chain))?;
        complete(files).map(|()| true)
    }

    /// Whether clients accept the chain, now and for some time. `None`: this CA has not issued it.
    fn is_valid(&self, chain: &[CertificateDer<'_>], names: &[String]) -> Option<bool> {
        let authority = CertificateDer::from(&self.signer.certificate[..]);
        let anchors = [webpki::anchor_from_trusted_cert(&authority).ok()?];
        let leaf = EndEntityCert::try_from(chain.first()?).ok()?;
        let is_valid_at = |at_s| {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(at_s));
            let (algorithms, usage) = (webpki::ALL_VERIFICATION_ALGS, KeyUsage::server_auth());
            leaf.verify_for_usage(algorithms, &anchors, &[], at, usage, None, None).is_ok()
        };
        let has_name = |name: &String| {
            let name = ServerName::try_from(name.as_str());
            name.is_ok_and(|name| leaf.verify_is_valid_for_subject_name(&name).is_ok())
        };
        (leaf.issuer() == &*anchors[0].subject).then(|| {
            chain.get(1).map(|der| &der[..]) == self.cross.map(|der| &der[..])
                && [self.now_s, self.now_s + RENEW_BEFORE_S].into_iter().all(is_valid_at)
                && names.iter().all(has_name)
        })
    }
}

/// Completes a renewal that a crash has interrupted. Two files cannot be replaced atomically, so the key's file is written first
/// and has a copy of the chain.
pub(crate) fn complete(files: &KeyPair) -> Result<(), Error> {
    let Ok(chain) = read_certificates(&files.key) else { return Ok(()) };
    save(&files.certificate, &chain)
}

pub(crate) fn save(file: &Path, certificates: &[CertificateDer<'_>]) -> Result<(), Error> {
    update(file, &certificates.iter().map(|der| pem(der)).collect::<String>())
}

/// Writes the file unless it has this text already.
pub(crate) fn update(file: &Path, text: &str) -> Result<(), Error> {
    if fs::read_to_string(file).is_ok_and(|current| current == text) {
        return Ok(());
    }
    write_secret(file, text)
}

#[cfg(test)]
mod tests {
    use drover_base::tls::{ServerTls, validity_s};

    use super::*;

    const DAY_S: u64 = 86_400;

    #[test]
    fn the_ca_and_the_peer_certificate_of_a_wrong_clock_last_and_the_server_is_renewed()
    -> anyhow::Result<()> {
        let (names, node, right_s) = (["hub".to_owned()], NodeId::new(1, 0), 1_800_000_000);
        for wrong_s in [60, 946_684_800, 4_000_000_000] {
            let (folder, signer) = (tempfile::tempdir()?, signer::make_for_hub(wrong_s)?);
            let [server, peer] = ["server", "peer"].map(|name| KeyPair {
                certificate: folder.path().join(format!("{name}.pem")),
                key: folder.path().join(format!("{name}.key")),
            });
            let renew = |now_s| {
                let renewal = Renewal { signer: &signer, cross: None, now_s };
                anyhow::Ok([renewal.server(&server, &names)?, renewal.peer(&peer, node)?])
            };
            assert_eq!([renew(wrong_s)?, renew(wrong_s)?], [[true, true], [false, false]]);
            assert_eq!([renew(right_s)?, renew(right_s)?], [[true, false], [false, false]]);
            let authority = CertificateDer::from(signer.certificate.to_vec());
            let validity = validity_s(&authority).expect("a certificate");
            assert!(validity.start < right_s && right_s + 3_650 * DAY_S < validity.end);
        }
        Ok(())
    }

    #[test]
    fn only_another_ca_changes_the_key_and_a_crash_leaves_a_matching_pair() -> anyhow::Result<()> {
        let (folder, names, now_s) = (tempfile::tempdir()?, ["hub".to_owned()], 1_800_000_000);
        let [certificate, key] = ["a.pem", "a.key"].map(|name| folder.path().join(name));
        let files = KeyPair { certificate, key };
        let renew = |signer: &Signer, days: u64| {
            Renewal { signer, cross: None, now_s: now_s + days * DAY_S }.server(&files, &names)
        };
        let (first, second) = (signer::make_for_hub(now_s)?, signer::make_for_hub(now_s)?);
        assert!(renew(&first, 0)?);
        let (key, chain) = (read_key(&files.key)?, read_certificates(&files.certificate)?);
        let validity = validity_s(&chain[0]).expect("a certificate");
        assert!(validity.end - validity.start < 825 * DAY_S, "Apple's clients refuse more");
        assert!(!renew(&first, 700)? && renew(&first, 780)?);
        assert_eq!(read_key(&files.key)?, key);
        assert!(renew(&second, 780)?);

        save(&files.certificate, &chain)?;
        ServerTls::load(files.clone()).expect_err("the key is new, and the certificate is not");
        complete(&files)?;
        ServerTls::load(files.clone())?;
        Ok(())
    }
}
