//! A real server of S3, which checks signatures.

use std::fs;
use std::process::Stdio;

use anyhow::{Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::{programs, until_ok};

/// It has the empty bucket `backups`.
pub struct SeaweedFs {
    /// The variables that a client needs.
    pub environment: [(String, String); 3],
    _server: Child,
    _folder: TempDir,
}

impl SeaweedFs {
    pub async fn start() -> Result<Self> {
        let (folder, first) = (tempfile::tempdir()?, drover_chaos::ports::consecutive(8)?);
        let credentials = [json!({ "accessKey": "hub", "secretKey": "secret" })];
        let user = json!({ "name": "hub", "credentials": credentials, "actions": ["Admin"] });
        fs::write(folder.path().join("s3.json"), json!({ "identities": [user] }).to_string())?;
        let mut server = Command::new(programs::clients().join("seaweedfs/bin/weed"));
        server.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3"]);
        server.args(["-s3.config=s3.json", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64"]);
        server.args(["-volume.max=100", "-volume.minFreeSpace=0", "-master.telemetry=false"]);
        for (name, port) in ["s3", "master", "volume", "filer"].into_iter().zip(first..) {
            server
                .args([format!("-{name}.port={port}"), format!("-{name}.port.grpc={}", port + 4)]);
        }
        server.current_dir(folder.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let server = server.kill_on_drop(true).spawn()?;
        until_ok("S3 to listen", async || TcpStream::connect(("127.0.0.1", first)).await).await;
        // A bucket is a folder of the filer, which needs no signature.
        let (mut filer, mut answer) =
            (TcpStream::connect(("127.0.0.1", first + 3)).await?, String::new());
        filer.write_all(b"POST /buckets/backups/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n").await?;
        filer.read_to_string(&mut answer).await?;
        ensure!(answer.contains("201 Created"), "{answer}");
        let endpoint = format!("http://127.0.0.1:{first}");
        let environment =
            [("ENDPOINT", &*endpoint), ("ACCESS_KEY_ID", "hub"), ("SECRET_ACCESS_KEY", "secret")];
        let environment =
            environment.map(|(name, value)| (format!("AWS_{name}"), value.to_owned()));
        Ok(Self { environment, _server: server, _folder: folder })
    }
}
