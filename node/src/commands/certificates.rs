//! `drover cluster certificates`: makes the certificates by which the first members of a cluster authenticate each
//! other.
//!
//! Nodes that join later get theirs from the cluster. The CA made here signs only node certificates. Its key is needed
//! again only to replace certificates, so it stays with the operator.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use drover_base::clock;
use drover_base::config::{Config, Sources};
use drover_base::tls::authority::{make_private_folder, write_secret};
use drover_base::tls::{self, pem, read_certificates, signer};
use drover_cli::Failure;
use drover_cli::output::{Form, Output, Table, counted};
use drover_cluster::peers::tls::TlsIdentity;
use drover_core::ids::NodeId;
use drover_core::membership::{PrivateKey, Signer};
use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use serde_json::json;

const AUTHORITY: &str = "ca.pem";
const AUTHORITY_KEY: &str = "ca.key";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The configuration of any member: its peers are the nodes that get a certificate.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The output folder. It must be new or empty.
    #[arg(long, value_name = "FOLDER", default_value = "peer-certificates")]
    out: PathBuf,
    /// Sign with the CA that an earlier call has written to this folder, to replace certificates that expire.
    #[arg(long, value_name = "FOLDER")]
    authority: Option<PathBuf>,
}

/// A file that was written, and where it has to be copied.
struct Written {
    node: NodeId,
    machine: String,
    file: PathBuf,
    target: PathBuf,
}

pub(super) fn call(arguments: &Arguments, out: &mut Output<'_>) -> Result<(), Failure> {
    let config = Sources { file: Some(arguments.config.clone()), flags: Vec::new() }.load()?;
    let now_s = clock::unix_s();
    let signer = match &arguments.authority {
        Some(folder) => open(folder)?,
        None => signer::make(now_s)?,
    };
    make_folder(&arguments.out)?;
    if arguments.authority.is_none() {
        keep(&arguments.out, &signer)?;
    }
    let mut written = Vec::new();
    for (node, machine) in members(&config) {
        let folder = arguments.out.join(format!("node-{node}"));
        for (file, target) in issue(&signer, node, &folder, &config, now_s)? {
            written.push(Written { node, machine: machine.clone(), file, target });
        }
    }
    show(&written, arguments, out)
}

/// The members, and the machine of each.
fn members(config: &Config) -> Vec<(NodeId, String)> {
    if config.peers.is_empty() {
        return vec![(config.node_id(), "this one".to_owned())];
    }
    let host =
        |address: &str| address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned();
    let member = |peer: &drover_base::config::Peer| (peer.id(), host(&peer.peer_address));
    config.peers.iter().map(member).collect()
}

/// Refuses a folder that is not empty: an overwritten key would be lost.
fn make_folder(folder: &Path) -> Result<(), Failure> {
    let unusable = |error| Failure::Failed(format!("cannot use {}: {error}", folder.display()));
    make_private_folder(folder).map_err(|error| Failure::Failed(format!("cannot use {error}")))?;
    if fs::read_dir(folder).map_err(unusable)?.next().is_none() {
        return Ok(());
    }
    let folder = folder.display();
    Err(Failure::Usage(format!(
        "{folder} is not empty, and existing keys are never overwritten: choose another folder with --out; to replace \
         certificates of a running cluster, add --authority with the folder of its CA"
    )))
}

fn keep(folder: &Path, signer: &Signer) -> Result<(), Failure> {
    let key = signer::key_pair(signer)?;
    write_secret(&folder.join(AUTHORITY_KEY), &key.serialize_pem())?;
    Ok(write_secret(&folder.join(AUTHORITY), &pem(&signer.certificate))?)
}

fn open(folder: &Path) -> Result<Signer, Failure> {
    let (certificate, key) = (folder.join(AUTHORITY), folder.join(AUTHORITY_KEY));
    let chain = read_certificates(&certificate)?;
    let leaf = chain.first().expect("there is at least one");
    let text = fs::read_to_string(&key).map_err(|error| tls::Error::file(&key, error));
    let pair = text
        .and_then(|text| KeyPair::from_pem(&text).map_err(|error| tls::Error::file(&key, error)))?;
    Ok(Signer {
        certificate: Bytes::copy_from_slice(leaf),
        key: PrivateKey(pair.serialize_der().into()),
    })
}

/// Writes a key, its certificate and the CA for one node. Returns each file with the path where the configuration
/// expects it.
fn issue(
    signer: &Signer,
    node: NodeId,
    folder: &Path,
    config: &Config,
    now_s: u64,
) -> Result<[(PathBuf, PathBuf); 3], Failure> {
    let key = KeyPair::generate().map_err(tls::Error::from)?;
    let public_key = key.subject_public_key_info();
    let certificate = signer::sign(signer, node, &public_key, now_s)?;
    let identity = TlsIdentity {
        authorities: vec![CertificateDer::from(signer.certificate.to_vec())],
        chain: vec![CertificateDer::from(certificate.to_vec())],
        key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
    };
    // Fails here if ca.pem and ca.key of --authority do not belong together.
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    identity.check(node, now).map_err(|problem| {
        Failure::Failed(format!("nodes would not accept certificates of this CA: {problem}"))
    })?;

    make_folder(folder)?;
    let tls = &config.tls;
    let files = [
        ("peer.key", key.serialize_pem(), &tls.peer_key),
        ("peer.pem", pem(&certificate), &tls.peer_certificate),
        ("peer-ca.pem", pem(&signer.certificate), &tls.peer_ca),
    ];
    for (name, text, _) in &files {
        write_secret(&folder.join(name), text)?;
    }
    Ok(files.map(|(name, _, target)| (folder.join(name), target.clone())))
}

fn show(written: &[Written], arguments: &Arguments, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        let file = |written: &Written| {
            let Written { node, machine, file, target } = written;
            json!({ "node": node.number(), "generation": node.generation(), "machine": machine, "file": file, "target": target })
        };
        return out.json(&json!({ "files": written.iter().map(file).collect::<Vec<_>>() }));
    }
    let nodes = counted(written.len() as u64 / 3, "node");
    out.line(&format!("Certificates for {nodes} are made. Copy each file to its machine:"))?;
    let mut table = Table::new(&["NODE", "MACHINE", "FILE", "COPY IT TO"]);
    for Written { node, machine, file, target } in written {
        let (file, target) = (file.display().to_string(), target.display().to_string());
        table.row([node.to_string(), machine.clone(), file, target]);
    }
    out.table(&table)?;
    let authority = arguments.authority.as_ref().unwrap_or(&arguments.out).display();
    out.line(&format!(
        "Keep {authority}/{AUTHORITY_KEY} in a safe place, but not on a node: you need it to make new certificates \
         (--authority {authority})"
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const MEMBERS: &str = "[[peers]]\nnumber = 1\npeer_address = '10.0.0.1:7070'\nadmin_address = 'hub1:7443'\n\
                           [[peers]]\nnumber = 2\npeer_address = '10.0.0.2:7070'\nadmin_address = 'hub2:7443'\n";

    struct Fixture(tempfile::TempDir);

    impl Fixture {
        fn new() -> Self {
            let fixture = Self(tempfile::tempdir().expect("a temporary folder"));
            fs::write(fixture.0.path().join("node.toml"), MEMBERS).expect("written");
            fixture
        }

        fn make(&self, out: &str, authority: Option<&str>) -> Result<String, Failure> {
            let folder = |name: &str| self.0.path().join(name);
            let arguments = Arguments {
                config: folder("node.toml"),
                out: folder(out),
                authority: authority.map(folder),
            };
            let mut said = Vec::new();
            call(&arguments, &mut Output::new(&mut said, Form::People))?;
            Ok(String::from_utf8(said).expect("text"))
        }

        fn identity(&self, folder: &str) -> TlsIdentity {
            let file = |name: &str| self.0.path().join(folder).join(name);
            TlsIdentity {
                authorities: read_certificates(&file("peer-ca.pem")).expect("a CA"),
                chain: read_certificates(&file("peer.pem")).expect("a certificate"),
                key: tls::read_key(&file("peer.key")).expect("a key"),
            }
        }
    }

    fn now() -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(clock::unix_ms()))
    }

    #[test]
    fn each_member_gets_a_certificate_that_the_others_believe_and_hears_where_it_goes() {
        let fixture = Fixture::new();
        let said = fixture.make("made", None).expect("an empty place");
        for part in ["10.0.0.1", "10.0.0.2", "made/node-2/peer.key", "/etc/drover/peer-ca.pem"] {
            assert!(said.contains(part), "{part}: {said}");
        }
        for number in [1, 2] {
            let identity = fixture.identity(&format!("made/node-{number}"));
            assert_eq!(identity.check(NodeId::new(number, 0), now()), Ok(()));
            assert!(identity.check(NodeId::new(3, 0), now()).is_err());
        }
    }

    #[test]
    fn keys_are_for_their_owner_only_and_are_never_written_over() {
        let fixture = Fixture::new();
        fixture.make("made", None).expect("an empty place");
        let mode = |name: &str| {
            let file = fixture.0.path().join("made").join(name);
            file.metadata().expect("it is there").permissions().mode() & 0o777
        };
        assert_eq!((mode(""), mode("node-1")), (0o700, 0o700));
        assert_eq!((mode("ca.key"), mode("node-1/peer.key")), (0o600, 0o600));
        let refused = fixture.make("made", None).expect_err("keys are there").to_string();
        assert!(refused.contains("--out"), "{refused}");
    }

    #[test]
    fn new_certificates_of_the_same_authority_are_believed_by_nodes_that_have_the_old_ones() {
        let fixture = Fixture::new();
        fixture.make("made", None).expect("an empty place");
        fixture.make("renewed", Some("made")).expect("an empty place");
        let old = fixture.identity("made/node-1");
        let renewed = fixture.identity("renewed/node-2");
        assert_ne!(renewed.chain, fixture.identity("made/node-2").chain);
        let seen = TlsIdentity { authorities: old.authorities, ..renewed };
        assert_eq!(seen.check(NodeId::new(2, 0), now()), Ok(()));

        fixture.make("other", None).expect("an empty place");
        fs::copy(fixture.0.path().join("other/ca.key"), fixture.0.path().join("made/ca.key"))
            .expect("copied");
        fixture.make("mixed", Some("made")).expect_err("the key of another CA");
    }
}
