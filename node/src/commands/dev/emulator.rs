//! `drover dev --emulator`: lets programs that were written for Azure use the development hub as they are.
//!
//! They get connection strings and the CA from environment variables: from a file, or as a command that runs beside the hub.

use std::fs;
use std::net::{Ipv4Addr, ToSocketAddrs as _};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use drover_base::credentials::connection_string::ConnectionString;
use drover_base::credentials::keys::key_text;
use drover_base::tls::authority::write_secret;
use drover_cli::login_settings::quoted;
use drover_cli::policies::event_hubs_connection_string;
use drover_core::definitions::OWNER;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::first_device::DEVICE;
use super::layout::Layout;

/// Azure's SDKs know no other port for HTTPS and WebSocket. Their other ports are our usual ones.
pub(super) const HTTPS_PORT: u16 = 443;
const NAME: &str = "hub.localhost";
/// The system's CAs on Debian, on Red Hat and on Alpine.
const SYSTEM_CAS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The SDKs for C and Java need a host name with a dot, so `localhost` will not do. Newer versions of Node refuse an
/// address. A name below `localhost` suits all, but only some systems resolve it.
pub(super) fn host_name() -> String {
    let mut found = (NAME, 0).to_socket_addrs().into_iter().flatten();
    if found.any(|address| address.ip() == Ipv4Addr::LOCALHOST) {
        return NAME.to_owned();
    }
    eprintln!(
        "note: {NAME} does not resolve, so the default host name is 127.0.0.1. If Node refuses that, add \
         \"127.0.0.1 {NAME}\" to /etc/hosts"
    );
    Ipv4Addr::LOCALHOST.to_string()
}

/// The file with the variables.
pub(super) fn file(layout: &Layout) -> PathBuf {
    layout.folder.join("emulator.env")
}

/// The variables for the hub's clients.
pub(super) struct Environment(Vec<(&'static str, String)>);

impl Environment {
    /// Writes the file, and the bundle of CAs that it names.
    pub(super) fn write(
        layout: &Layout,
        admin: &ConnectionString,
        device: ConnectionString,
    ) -> Result<Self> {
        let first = layout.nodes.first().context("a hub has at least one node")?;
        let host = first.config.node.host_names.first().context("node.host_names is empty")?;
        // Two of the variables replace the system's CAs, which pip and others in the same shell still need.
        let system = SYSTEM_CAS.iter().find_map(|file| fs::read_to_string(file).ok());
        let bundle = layout.folder.join("ca-bundle.pem");
        write_secret(&bundle, &format!("{}\n{}", layout.trusted()?, system.unwrap_or_default()))?;
        let bundle = bundle.display().to_string();
        let hub = ConnectionString { host_name: host.clone(), ..admin.clone() };
        let device = ConnectionString { host_name: host.clone(), ..device };
        let events = event_hubs_connection_string(host, OWNER, &key_text(&admin.key));
        let variables = vec![
            ("IOTHUB_CONNECTION_STRING", hub.to_string()),
            ("IOTHUB_DEVICE_CONNECTION_STRING", device.to_string()),
            ("IOTHUB_DEVICE_ID", DEVICE.to_owned()),
            ("EVENTHUB_CONNECTION_STRING", events),
            ("NODE_EXTRA_CA_CERTS", bundle.clone()),
            ("REQUESTS_CA_BUNDLE", bundle.clone()),
            ("SSL_CERT_FILE", bundle),
            ("DROVER_PROFILE", layout.folder.display().to_string()),
        ];
        let line = |(name, value): &(&str, String)| format!("export {name}={}\n", quoted(value));
        write_secret(&file(layout), &variables.iter().map(line).collect::<String>())?;
        Ok(Self(variables))
    }

    /// Runs a command to its end. Fails if the command fails, or if `stop` interrupts it.
    pub(super) async fn run(self, command: &[String], stop: &CancellationToken) -> Result<()> {
        let (program, arguments) = command.split_first().context("the command is empty")?;
        let mut command = Command::new(program);
        command.args(arguments).envs(self.0).kill_on_drop(true);
        let Some(status) = stop.run_until_cancelled(command.status()).await else {
            bail!("the hub stopped before {program} had ended");
        };
        let status = status.with_context(|| format!("cannot run {program}"))?;
        ensure!(status.success(), "{program} failed ({status})");
        Ok(())
    }
}
