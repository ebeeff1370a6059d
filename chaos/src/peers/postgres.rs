//! Starts PostgreSQL for questions about readings. It does not run as root.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tokio::process::Command;

use super::{Peer, START_TIMEOUT, until_ok, version_of};
use crate::process::Process;
use crate::{command, ports};

const LISTEN: [&str; 2] = ["--listen_addresses=127.0.0.1", "--unix_socket_directories="];
/// All data fits into its cache. It also skips fsync, which favours its `COPY`.
const SETTINGS: [&str; 3] = ["--shared_buffers=2GB", "--max_wal_size=8GB", "--fsync=off"];

pub async fn version() -> Result<String> {
    version_of("PostgreSQL", program("postgres")?.arg("--version")).await
}

/// The user `postgres` needs no password.
pub async fn start() -> Result<Peer> {
    start_with(&SETTINGS).await
}

/// The same with other settings.
pub async fn start_with(settings: &[&str]) -> Result<Peer> {
    let folder = TempDir::new()?;
    let (user, group) = unprivileged()?.unzip();
    chown(folder.path(), user, group)?;
    let data = folder.path().join("data");
    let mut initdb = program("initdb")?;
    initdb.args([
        "--username=postgres",
        "--auth=trust",
        "--locale=C",
        "--encoding=UTF8",
        "--no-sync",
    ]);
    let made = initdb.arg(&data).output().await?;
    ensure!(made.status.success(), "initdb: {}", String::from_utf8_lossy(&made.stderr));
    let address = ports::free()?;
    let port = format!("--port={}", address.port());
    let mut server = program("postgres")?;
    server.arg("-D").arg(data).arg(&port).args(LISTEN).args(settings);
    let process = Process::start("PostgreSQL", &mut server, &folder.path().join("log"))?;
    let is_ready = async || command::run(&format!("pg_isready --host=127.0.0.1 {port}")).await;
    until_ok("PostgreSQL accepts a client", START_TIMEOUT, is_ready).await?;
    Ok(Peer { addresses: vec![address], processes: vec![process], _folder: folder })
}

/// The user `postgres`, if this process is root.
pub fn unprivileged() -> Result<Option<(u32, u32)>> {
    if fs::metadata("/proc/self")?.uid() != 0 {
        return Ok(None);
    }
    let users = fs::read_to_string("/etc/passwd")?;
    let user = users.lines().find_map(|line| line.strip_prefix("postgres:"));
    let mut ids =
        user.context("there is no user postgres: make clients installs it")?.split(':').skip(1);
    let mut id = || -> Result<u32> { Ok(ids.next().context("a user has ids")?.parse()?) };
    Ok(Some((id()?, id()?)))
}

/// A program of the newest PostgreSQL here.
pub fn program(name: &str) -> Result<Command> {
    let versions =
        fs::read_dir("/usr/lib/postgresql").context("make clients installs PostgreSQL")?;
    let versions = versions.map(|version| Ok(version?.path().join("bin").join(name)));
    let found: Vec<PathBuf> = versions.collect::<Result<_>>()?;
    let mut command = Command::new(found.iter().max().context("there is no PostgreSQL")?);
    if let Some((user, group)) = unprivileged()? {
        command.uid(user).gid(group).current_dir("/");
    }
    Ok(command)
}
