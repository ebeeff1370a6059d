//! Runs Pebble, Let's Encrypt's ACME server for tests, with a DNS server that resolves every name to loopback.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result};
use drover_chaos::mqtt::link::Tls;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use crate::certificates::Authority;
use crate::until_ok;

pub struct Pebble {
    /// The values for `acme.directory` and `acme.ca`.
    pub directory: String,
    pub ca: String,
    /// The root of the certificates that it issues.
    pub root: PathBuf,
    processes: Vec<Child>,
    _folder: TempDir,
}

impl Pebble {
    /// Every order is validated at `tls_port`, which stands for port 443.
    pub async fn start(tls_port: u16, lifetime_s: u32) -> Result<Self> {
        let folder = TempDir::new()?;
        let [ca, root, file] =
            ["ca.pem", "root.pem", "config"].map(|name| folder.path().join(name));
        let port = drover_chaos::ports::consecutive(4)?;
        let [api, admin, dns, dns_admin] = [0, 1, 2, 3].map(|n| format!("127.0.0.1:{}", port + n));
        let authority = Authority::new("pebble")?;
        fs::write(&ca, &authority.certificate)?;
        let (certificate, key) = authority.sign_server()?.write(folder.path(), "api")?;
        let config = json!({"pebble": {
            "listenAddress": api, "managementListenAddress": admin, "tlsPort": tls_port,
            "certificate": certificate, "privateKey": key, "certificateValidityPeriod": lifetime_s,
        }});
        fs::write(&file, config.to_string())?;
        let mut resolver = Command::new("pebble-challtestsrv");
        resolver.args(["-dns01", &dns, "-management", &dns_admin]);
        resolver.args(["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6="]);
        let mut server = Command::new("pebble");
        server.args(["-dnsserver", &dns, "-config"]).arg(file).env("PEBBLE_VA_NOSLEEP", "1");
        server.env("PEBBLE_AUTHZREUSE", "0").env("PEBBLE_WFE_NONCEREJECT", "0");
        let spawn = |mut command: Command| {
            let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
            quiet.kill_on_drop(true).spawn().context("pebble is missing: run make clients")
        };
        let processes = vec![spawn(resolver)?, spawn(server)?];

        let tls = Tls::new(authority.certificate.as_bytes(), "localhost")?;
        let connect = async || tls.connect((Ipv4Addr::LOCALHOST, port + 1).into()).await;
        let mut stream = until_ok("pebble to listen", connect).await;
        stream.write_all(b"GET /roots/0 HTTP/1.0\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        fs::write(&root, response.split_once("\r\n\r\n").context("no body")?.1)?;
        let directory = format!("https://localhost:{port}/dir");
        Ok(Self { directory, ca: ca.display().to_string(), root, processes, _folder: folder })
    }

    pub fn stop(&mut self) {
        self.processes.clear();
    }
}
