//! The files that make a node usable without configuration. All are in its data folder:
//!
//! ```text
//! tls/server.pem, .key  the certificate for devices and clients, signed by the cluster's CA
//! ca.pem                that CA
//! admin.connection      the owner's connection string, which the command line finds there; encrypted if the node has a key
//! ```

use std::fs::{self, Permissions};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use drover_base::clock;
use drover_base::config::{self, Bootstrap, Config, split_address};
use drover_base::credentials::keys::key_text;
use drover_base::encryption::{self, EncryptedText, KeyFile};
use drover_base::tls::authority::write_secret;
use drover_base::tls::{pem, signer};
use drover_core::definitions::{OWNER, Trust};
use drover_core::membership::Signer;
use rustls::pki_types::ServerName;

use crate::certificates::renewal::{self, Renewal, update};
use crate::join::Error;
use crate::join::identity::{failed, host_name};

pub(super) const CA: &str = "ca.pem";
pub(super) const CONNECTION: &str = "admin.connection";

/// Whether the cluster's CA signs the certificate for devices. It does unless the operator provides one.
pub(crate) fn has_automatic_certificate(config: &Config) -> bool {
    let file = &config.tls.certificate;
    let is_unset = *file == config::Tls::default().certificate && !file.exists();
    config.is_self_forming() && (is_unset || *file == certificate_file(config))
}

fn certificate_file(config: &Config) -> PathBuf {
    config.node.data.join("tls/server.pem")
}

/// Fills in the certificate and its names. A new node does not know the cluster's CA yet, so it starts with a
/// certificate from a temporary one.
pub(super) fn configure(mut config: Config) -> Result<Config, Error> {
    if !has_automatic_certificate(&config) {
        return Ok(config);
    }
    config.node.host_names = names(&config);
    config.tls.certificate = certificate_file(&config);
    config.tls.key = config.tls.certificate.with_extension("key");
    renewal::complete(&config.tls.server())?;
    if !config.tls.certificate.exists() {
        let now_s = clock::unix_s();
        let temporary = signer::make_for_hub(now_s)?;
        if config.cluster.bootstrap == Bootstrap::Restore {
            write_secret(&config.node.data.join(CA), &pem(&temporary.certificate))?;
        }
        let renewal = Renewal { signer: &temporary, cross: None, now_s };
        renewal.server(&config.tls.server(), &config.node.host_names)?;
    }
    Ok(config)
}

/// The configured names come first, because the first name goes into the connection strings of devices.
fn names(config: &Config) -> Vec<String> {
    let node = &config.node;
    let listed = config.cluster.nodes.iter().chain(&config.cluster.seeds);
    let addresses = listed.chain([&node.admin_address, &node.peer_address]);
    let local = [host_name(), "localhost".to_owned(), "127.0.0.1".to_owned(), local_host(config)];
    let found = addresses
        .map(|address| split_address(address).0.to_owned())
        .chain(local)
        .chain(main_address().map(|address| address.to_string()));
    let mut names = Vec::new();
    for name in node.names().into_iter().chain(found) {
        let name = name.trim_matches(['[', ']']).to_owned();
        if ServerName::try_from(name.as_str()).is_ok() && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The source address of the default route. Connecting a UDP socket sends nothing.
pub(crate) fn main_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The host at which a client on this machine reaches the admin API.
fn local_host(config: &Config) -> String {
    let listen = config.listen.grpc;
    if listen.ip().is_unspecified() {
        return "localhost".to_owned();
    }
    split_address(&listen.to_string()).0.to_owned()
}

pub(super) fn publish_ca(config: &Config, signer: &Signer) -> Result<(), Error> {
    let (text, public) = (pem(&signer.certificate), &config.cluster.ca_file);
    if has_automatic_certificate(config) {
        update(&config.node.data.join(CA), &text)?;
    }
    if !public.as_os_str().is_empty() {
        update(public, &text)?;
        let opened = fs::set_permissions(public, Permissions::from_mode(0o644));
        opened.map_err(|error| failed(public, &error))?;
    }
    Ok(())
}

pub(super) fn save_connection(config: &Config, trust: &Trust) -> Result<(), Error> {
    let Some(owner) = trust.policies.get(OWNER) else { return Ok(()) };
    let host = if has_automatic_certificate(config) {
        local_host(config)
    } else {
        config.node.names().into_iter().next().unwrap_or_else(host_name)
    };
    let (port, key) = (config.listen.grpc.port(), key_text(&owner.primary));
    let text =
        format!("HostName={host}:{port};SharedAccessKeyName={OWNER};SharedAccessKey={key}\n");
    let file = config.node.data.join(CONNECTION);
    let saved = fs::read_to_string(&file).ok().and_then(|content| EncryptedText::parse(&content));
    let keys = match KeyFile::read(&config.storage.key_file) {
        Ok(keys) => keys,
        Err(encryption::Error::Missing(_)) if saved.is_none() => return Ok(update(&file, &text)?),
        Err(error) => return Err(failed(&file, &error)),
    };
    // `drover cluster key` changes the key file that is named there, so a former copy must not stay named.
    let is_current = |saved: EncryptedText| {
        std::path::absolute(&config.storage.key_file).is_ok_and(|path| path == saved.key_file)
            && saved.encrypted.key == keys.current().id()
            && saved.decrypt().is_ok_and(|it| it == text)
    };
    if saved.is_some_and(is_current) {
        return Ok(());
    }
    let encrypted = EncryptedText::write(&keys, &text).map_err(|error| failed(&file, &error))?;
    Ok(update(&file, &encrypted)?)
}
