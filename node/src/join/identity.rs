//! The identity of a node that has joined a cluster: its number and its certificates, in the data folder.
//!
//! ```text
//! identity/peer.key     made before the first request, so that a repeated request comes from the same node
//! identity/peer.pem     the node's certificate, signed by the hub's CA; the node renews it
//! identity/peer-ca.pem  the CAs that sign the certificates of peers
//! identity/node         number and generation; written last, so it exists only if the other files do
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use drover_base::config::Config;
use drover_base::tls::authority::{make_private_folder, write_secret};
use drover_base::tls::{self, pem};
use drover_proto::admin::JoinResponse;

use super::Error;
use crate::certificates::renewal;

/// The folder with the identity.
#[derive(Debug, Clone)]
pub struct Identity {
    folder: PathBuf,
}

impl Identity {
    pub fn of(config: &Config) -> Self {
        Self { folder: config.node.data.join("identity") }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Whether the node has joined.
    pub fn is_complete(&self) -> bool {
        self.file("node").exists()
    }

    /// The node's key. It is made at the first call.
    pub fn key(&self) -> Result<rcgen::KeyPair, Error> {
        key_at(&self.file("peer.key"))
    }

    pub fn keep(&self, joined: &JoinResponse) -> Result<(), Error> {
        let authorities: String = joined.authorities.iter().map(|der| pem(der)).collect();
        for (name, text) in [
            ("peer.pem", pem(&joined.certificate)),
            ("peer-ca.pem", authorities),
            ("node", format!("{}.{}\n", joined.number, joined.generation)),
        ] {
            write_secret(&self.file(name), &text)?;
        }
        Ok(())
    }

    /// The configuration with the identity of this node.
    pub fn apply(&self, mut config: Config) -> Result<Config, Error> {
        let path = self.file("node");
        let text = fs::read_to_string(&path).map_err(|error| failed(&path, &error))?;
        let parsed = text.trim().split_once('.').and_then(|(number, generation)| {
            Some((number.parse().ok()?, generation.parse().ok()?))
        });
        let (number, generation) =
            parsed.ok_or_else(|| failed(&path, &"it must contain NUMBER.GENERATION"))?;
        (config.node.number, config.node.generation) = (number, generation);
        config.tls.peer_certificate = self.file("peer.pem");
        config.tls.peer_key = self.file("peer.key");
        config.tls.peer_ca = self.file("peer-ca.pem");
        renewal::complete(&config.tls.peer())?;
        // The members are known from the meta state. The numbers in the configuration would be outdated.
        config.cluster.seeds.extend(config.peers.drain(..).map(|peer| peer.peer_address));
        Ok(config)
    }
}

/// The name of this machine.
pub(crate) fn host_name() -> String {
    whoami::hostname().map_or_else(|_| "localhost".to_owned(), |name| name.to_lowercase())
}

/// Reads a private key, or creates it.
fn key_at(path: &Path) -> Result<rcgen::KeyPair, Error> {
    if path.exists() {
        let text = fs::read_to_string(path).map_err(|error| failed(path, &error))?;
        return rcgen::KeyPair::from_pem(&text).map_err(|error| failed(path, &error));
    }
    path.parent().map_or(Ok(()), make_private_folder)?;
    let key = rcgen::KeyPair::generate().map_err(|error| failed(path, &error))?;
    write_secret(path, &key.serialize_pem())?;
    Ok(key)
}

pub(crate) fn failed(path: &Path, problem: &impl ToString) -> Error {
    tls::Error::file(path, problem.to_string()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_who_it_became_and_keeps_its_key() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut config = Config::default();
        config.node.data = folder.path().join("data");
        let identity = Identity::of(&config);
        assert!(!identity.is_complete());
        let key = identity.key().expect("a key");
        assert_eq!(identity.key().expect("the same").serialize_der(), key.serialize_der());
        let joined = JoinResponse {
            number: 4,
            generation: 2,
            certificate: vec![1; 100],
            authorities: vec![vec![2; 10], vec![3; 10]],
            ..JoinResponse::default()
        };
        identity.keep(&joined).expect("a writable folder");
        // Later builds must read these files.
        let stored = |name| fs::read_to_string(folder.path().join("data/identity").join(name));
        assert_eq!(stored("node").expect("a file"), "4.2\n");
        for name in ["peer.key", "peer.pem", "peer-ca.pem"] {
            assert!(stored(name).expect("a file").starts_with("-----BEGIN "), "{name}");
        }
        assert!(identity.is_complete());
        let config = identity.apply(config).expect("it is complete");
        assert_eq!((config.node.number, config.node.generation), (4, 2));
        let text = fs::read_to_string(&config.tls.peer_ca).expect("a file");
        assert_eq!(text.matches("BEGIN CERTIFICATE").count(), 2);
    }
}
