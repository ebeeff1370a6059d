//! Checks the certificates and keys of a configuration, for `drover config check` and at the start of a node.
//!
//! A problem prevents some clients or nodes from connecting. Advice is about weaknesses that do no harm yet.

use std::fmt;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use drover_base::config::Config;
use drover_base::tls::{
    ClientAuthority, Error, KeyPair, certified_key, ends_s, read_certificates, read_key,
};
use drover_cluster::peers::tls::TlsIdentity;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use time::OffsetDateTime;
use webpki::EndEntityCert;

use crate::join::identity::Identity;

/// Enough time for people to renew a certificate.
const EXPIRES_SOON_S: i64 = 30 * 24 * 60 * 60;

/// The results of a check. Each text names the file and what to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub problems: Vec<String>,
    pub advice: Vec<String>,
}

/// Checks all files that `tls.*` names, except those that the node renews itself. `now_s`: seconds since 1970.
pub fn check(config: &Config, now_s: u64) -> Findings {
    let mut findings = Findings::default();
    if !crate::formation::has_automatic_certificate(config) {
        findings.server(config, now_s);
    }
    let client_ca = &config.tls.client_ca;
    if !client_ca.as_os_str().is_empty()
        && let Err(error) = ClientAuthority::load(client_ca.clone())
    {
        findings.problem("tls.client_ca", &error);
    }
    if !Identity::of(config).is_complete() {
        findings.peer(config, now_s);
    }
    findings
}

impl Findings {
    fn problem(&mut self, key: &str, problem: &dyn fmt::Display) {
        self.problems.push(format!("{key}: {problem}"));
    }

    fn advise(&mut self, key: &str, advice: &dyn fmt::Display) {
        self.advice.push(format!("{key}: {advice}"));
    }

    /// Checks the certificate for devices and API clients.
    fn server(&mut self, config: &Config, now_s: u64) {
        let files = config.tls.server();
        let Some(chain) = self.pair(["tls.certificate", "tls.key"], &files, now_s) else { return };
        for name in &config.node.names() {
            if !covers(&chain, name) && config.acme.name() != Some(name.to_ascii_lowercase()) {
                let file = files.certificate.display();
                let text = format!(
                    "{file} is not valid for {name}, which node.public_url or node.host_names has: devices that call the hub by \
                     that name refuse to connect; add it to the certificate's subject alternative names"
                );
                self.problem("tls.certificate", &text);
            }
        }
        if let Some(host) = admin_host(config)
            && !covers(&chain, host)
        {
            let file = files.certificate.display();
            let text = format!(
                "{file} is not valid for {host}, the host of this node's admin_address: drover and back ends can reach this node \
                 only by a name that is in the certificate"
            );
            self.advise("tls.certificate", &text);
        }
    }

    /// Checks the certificate for other nodes, and the CA that this node trusts.
    fn peer(&mut self, config: &Config, now_s: u64) {
        let tls = &config.tls;
        let files = [&tls.peer_certificate, &tls.peer_key, &tls.peer_ca];
        if config.peers.is_empty() && !files.iter().any(|file| file.exists()) {
            if config.is_self_forming() {
                return;
            }
            let text = "there is no certificate for other nodes yet: to join a cluster, start this node with --join TOKEN, \
                        which brings one; for a new cluster, make certificates with drover cluster certificates";
            return self.advise("tls.peer_certificate", &text);
        }
        let pair = tls.peer();
        let known = self.problems.len();
        let chain = self.pair(["tls.peer_certificate", "tls.peer_key"], &pair, now_s);
        let authorities = read_certificates(&tls.peer_ca);
        if let Err(error) = &authorities {
            self.problem("tls.peer_ca", error);
        }
        // A problem of a single file is not reported twice.
        if self.problems.len() > known {
            return;
        }
        let (Some(chain), Ok(authorities), Ok(key)) = (chain, authorities, read_key(&pair.key))
        else {
            return;
        };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
        let identity = TlsIdentity { authorities, chain, key };
        if let Err(problem) = identity.check(config.node_id(), now) {
            let (file, ca) = (pair.certificate.display(), tls.peer_ca.display());
            let text = format!(
                "other nodes will not accept {file}: {problem} (tls.peer_ca is {ca}); drover cluster certificates makes a \
                 set that fits"
            );
            self.problem("tls.peer_certificate", &text);
        }
    }

    /// The certificate chain, if it can be used with its key.
    fn pair(
        &mut self,
        [certificate, key]: [&str; 2],
        files: &KeyPair,
        now_s: u64,
    ) -> Option<Vec<CertificateDer<'static>>> {
        let certified = match certified_key(files, &ring::default_provider()) {
            Ok(certified) => certified,
            Err(error) => {
                let of_key = matches!(&error, Error::File { path, .. } if *path == files.key);
                self.problem(if of_key { key } else { certificate }, &error);
                // If the certificate is bad, the key is still checked, so that both problems are reported.
                if !of_key && let Err(error) = read_key(&files.key) {
                    self.problem(key, &error);
                }
                return None;
            }
        };
        if is_readable_by_all(&files.key) {
            let file = files.key.display();
            self.advise(key, &format!("every user of this machine can read {file}: chmod 600 it"));
        }
        self.dates(certificate, &files.certificate, &certified.cert, now_s);
        Some(certified.cert)
    }

    fn dates(&mut self, key: &str, file: &Path, chain: &[CertificateDer<'_>], now_s: u64) {
        let file = file.display();
        let now_s = now_s.cast_signed();
        if let Some(begins_s) = chain.iter().filter_map(begins_s).max()
            && begins_s > now_s
        {
            let begins = day(begins_s);
            let text = format!("{file} is not valid before {begins}: check the clock");
            self.problem(key, &text);
        }
        let Some(ends_s) = chain.iter().filter_map(ends_s).min() else { return };
        let ends = day(ends_s);
        if ends_s <= now_s {
            self.problem(key, &format!("{file} expired on {ends}: replace it"));
        } else if ends_s - now_s < EXPIRES_SOON_S {
            self.advise(key, &format!("{file} expires on {ends}: replace it before then"));
        }
    }
}

fn begins_s(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(certificate.validity().not_before.timestamp())
}

fn day(unix_s: i64) -> String {
    OffsetDateTime::from_unix_timestamp(unix_s)
        .map_or_else(|_| "?".to_owned(), |at| at.date().to_string())
}

/// Decides as a TLS client would.
fn covers(chain: &[CertificateDer<'_>], name: &str) -> bool {
    let leaf = chain.first().and_then(|leaf| EndEntityCert::try_from(leaf).ok());
    let name = ServerName::try_from(name);
    leaf.zip(name.ok())
        .is_some_and(|(leaf, name)| leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

/// The host name under which other nodes and clients know this node's API.
fn admin_host(config: &Config) -> Option<&str> {
    let listed = config.own_peer().map(|peer| peer.admin_address.as_str());
    let address = listed.unwrap_or(&config.node.admin_address);
    let (host, _) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (!host.is_empty()).then_some(host)
}

fn is_readable_by_all(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use drover_core::ids::NodeId;

    use super::*;
    use drover_base::clock;
    use drover_base::config::Peer;
    use drover_base::tls::authority::Authority;

    /// Made by `openssl x509 -req`: version 1, without names.
    const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBIzCBygIURTHh1ppXGyLosqvKOMWq0aCMUZowCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCY2EwIBcNMjYxMjE3MjIwNjU0WhgPMjEyNjExMjMyMjA2NTRaMBoxGDAW
BgNVBAMMD25vZGUtMS0wLmRyb3ZlcjBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IA
BHpIvmGgoTu00Ay/AES/3NTJYsgQ1whkPATeBnd4u5KUJkM6aOhZDqvNfRMddDF4
LTcR/W90PyAgjHBCwWQh+wgwCgYIKoZIzj0EAwIDSAAwRQIhAJdUP+jtrXtyUKbS
TOmV2YWujTWZVIBTNmDjAxbGMhVxAiA0MJa/S0WDIErzVAsm7NtsbgkD05vSy8VT
NRoF6sxGOw==
-----END CERTIFICATE-----
";

    struct Fixture {
        folder: tempfile::TempDir,
        config: Config,
    }

    /// The files of a valid node.
    fn fixture() -> Fixture {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let authority = Authority::open_or_create(&folder.path().join("tls"), now_s());
        let authority = authority.expect("made");
        let server = authority.issue_server(&["hub.example".to_owned()]).expect("issued");
        let peer = authority.issue_node(NodeId::new(1, 0)).expect("issued");
        authority.issue_node(NodeId::new(2, 0)).expect("issued");
        let mut config = Config::default();
        config.node.host_names = vec!["hub.example".to_owned()];
        (config.tls.certificate, config.tls.key) = (server.certificate, server.key);
        (config.tls.peer_certificate, config.tls.peer_key) = (peer.certificate, peer.key);
        config.tls.peer_ca = authority.certificate();
        Fixture { folder, config }
    }

    fn now_s() -> u64 {
        clock::unix_s()
    }

    /// Returns the problem, if there is exactly one.
    fn problem(config: &Config, now_s: u64) -> String {
        let mut problems = check(config, now_s).problems;
        assert_eq!(problems.len(), 1, "{problems:?}");
        problems.remove(0)
    }

    #[test]
    fn files_that_are_in_order_are_neither_a_problem_nor_worth_advice() {
        assert_eq!(check(&fixture().config, now_s()), Findings::default());
    }

    #[test]
    fn each_missing_file_is_named_with_its_key() {
        let Fixture { folder, mut config } = fixture();
        let gone = |name: &str| folder.path().join(name);
        (config.tls.certificate, config.tls.key) = (gone("a.pem"), gone("a.key"));
        (config.tls.peer_certificate, config.tls.peer_key) = (gone("b.pem"), gone("b.key"));
        (config.tls.client_ca, config.tls.peer_ca) = (gone("c.pem"), gone("d.pem"));
        config.peers = vec![Peer { number: 1, ..Peer::default() }];
        let problems = check(&config, now_s()).problems;
        for (key, file) in [
            ("tls.certificate", "a.pem"),
            ("tls.key", "a.key"),
            ("tls.client_ca", "c.pem"),
            ("tls.peer_certificate", "b.pem"),
            ("tls.peer_key", "b.key"),
            ("tls.peer_ca", "d.pem"),
        ] {
            let said = |problem: &&String| {
                problem.starts_with(&format!("{key}: ")) && problem.contains(file)
            };
            assert_eq!(problems.iter().filter(said).count(), 1, "{key}: {problems:?}");
        }
    }

    #[test]
    fn a_node_that_is_to_join_by_a_token_needs_no_certificate_yet() {
        let Fixture { folder, mut config } = fixture();
        let gone = |name: &str| folder.path().join(name);
        (config.tls.peer_certificate, config.tls.peer_key) = (gone("b.pem"), gone("b.key"));
        config.tls.peer_ca = gone("d.pem");
        let Findings { problems, advice } = check(&config, now_s());
        assert_eq!(problems, Vec::<String>::new());
        assert!(advice[0].contains("--join"), "{advice:?}");
    }

    #[test]
    fn a_certificate_that_tls_cannot_use_is_blamed_and_not_its_key() {
        let Fixture { folder, mut config } = fixture();
        config.tls.certificate = folder.path().join("old.pem");
        fs::write(&config.tls.certificate, VERSION_1).expect("written");
        let found = problem(&config, now_s());
        assert!(found.contains("old.pem") && found.contains("version 3"), "{found}");
        assert!(!found.contains("server.key"), "{found}");
    }

    #[test]
    fn the_certificate_of_another_node_or_authority_is_found_before_it_is_refused() {
        let Fixture { folder, config } = fixture();
        let mut other = config.clone();
        other.tls.peer_certificate = folder.path().join("tls/node-2-0.pem");
        other.tls.peer_key = folder.path().join("tls/node-2-0.key");
        assert!(problem(&other, now_s()).contains("node 2, and this is node 1"));
        let mut server = config.clone();
        server.tls.peer_certificate.clone_from(&config.tls.certificate);
        server.tls.peer_key.clone_from(&config.tls.key);
        assert!(problem(&server, now_s()).contains("node-1-0.drover"));
        let stranger = Authority::open_or_create(&folder.path().join("other"), now_s());
        let mut unknown = config;
        unknown.tls.peer_ca = stranger.expect("made").certificate();
        assert!(problem(&unknown, now_s()).contains("no certificate authority of the nodes"));
    }

    #[test]
    fn host_names_must_be_in_the_certificate() {
        let Fixture { mut config, folder: _kept } = fixture();
        config.node.host_names.push("hub.other".to_owned());
        assert!(problem(&config, now_s()).contains("hub.other"));
        config.node.host_names.pop();
        config.node.admin_address = "hub1.example:7443".to_owned();
        let Findings { problems, advice } = check(&config, now_s());
        assert_eq!((problems.len(), advice.len()), (0, 1), "{advice:?}");
    }

    #[test]
    fn dates_are_told_before_and_after_the_end() {
        const DAY: u64 = 24 * 60 * 60;
        let Fixture { config, folder: _kept } = fixture();
        let Findings { problems, advice } = check(&config, now_s() + 800 * DAY);
        assert_eq!((problems.len(), advice.len()), (0, 2), "{advice:?}");
        let problems = check(&config, now_s() + 900 * DAY).problems;
        assert!(problems.iter().all(|problem| problem.contains("expired on")), "{problems:?}");
        assert_eq!(problems.len(), 2, "{problems:?}");
        let problems = check(&config, now_s() - 5 * DAY).problems;
        assert!(
            problems.iter().all(|problem| problem.contains("not valid before")),
            "{problems:?}"
        );
    }
}
