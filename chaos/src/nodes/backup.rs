//! Makes backups with the program's own command, as an operator does, and restores one into a new cluster.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use super::files::Layout;
use super::{HOST, NodeSetup, Nodes, READY_TIMEOUT, bootstrap_token, logs, spawn};
use crate::peers::until_ok;

/// A backup waits for leaders, and starts a copy again if its leader fails. This is longer than all of that takes, even with
/// the files of an hour.
const TIMEOUT: Duration = Duration::from_mins(10);

/// Runs the command line against one node.
#[derive(Debug, Clone)]
pub struct Operator {
    program: PathBuf,
    connection: Vec<String>,
    key_file: PathBuf,
    patience: Duration,
}

impl Nodes {
    /// An operator who uses only `node`.
    pub fn operator(&self, node: usize) -> anyhow::Result<Operator> {
        let mut operator = Operator::at(&self.program, &self.layout, node)?;
        let credential = self.admin.connection_string();
        operator.connection.extend(["--connection-string".to_owned(), credential.to_owned()]);
        Ok(operator)
    }

    /// Restores a backup of this cluster into a new cluster with one node and its own folder. `None` is the latest backup.
    pub async fn restored(&self, target: &Path, backup: Option<&str>) -> anyhow::Result<Self> {
        let setups = vec![NodeSetup::default()];
        let folder = TempDir::with_prefix("drover-chaos-restored-")?;
        let layout = Layout::create(folder.path(), &setups)?;
        let mut processes = vec![Some(spawn(&self.program, &layout, 0, &setups[0])?)];
        bootstrap_token(&layout, &mut processes).await.with_context(|| logs(&layout))?;
        let operator = Operator::at(&self.program, &layout, 0)?;
        let (peer, admin) = (layout.peer_addresses(), layout.admin_addresses());
        let member = format!("1={},{}", peer[0], admin[0]);
        let token = layout.data(0).join(super::files::BOOTSTRAP_TOKEN);
        let token = token.to_string_lossy().into_owned();
        let mut arguments = vec!["--member", member.as_str(), "--token-file", token.as_str()];
        if let Some(backup) = backup {
            arguments.extend(["--backup", backup]);
        }
        // The node may not listen yet. Repeating the command continues an interrupted restore.
        until_ok("a backup is restored", READY_TIMEOUT, async || {
            let said = operator.backup("restore", target, &arguments).await?;
            said.map_err(anyhow::Error::msg)
        })
        .await
        .with_context(|| logs(&layout))?;
        let admin = self.admin.at(&layout)?;
        let program = self.program.clone();
        let nodes = Self { program, layout, setups, processes, admin, folder };
        nodes.until_led(READY_TIMEOUT).await?;
        let serves = async || nodes.admin.feedback(0).await.map(drop);
        until_ok("the shards are renumbered", READY_TIMEOUT, serves).await?;
        Ok(nodes)
    }
}

impl Operator {
    fn at(program: &Path, layout: &Layout, node: usize) -> anyhow::Result<Self> {
        let address = layout.admin_addresses().get(node).copied();
        let endpoint = format!("https://{}", address.context("there is no such node")?);
        let ca = layout.write_ca()?.to_string_lossy().into_owned();
        let connection = ["--endpoint", &endpoint, "--ca", &ca].map(str::to_owned).into();
        Ok(Self {
            program: program.to_owned(),
            connection,
            key_file: layout.key_file(),
            patience: TIMEOUT,
        })
    }

    /// The same with another limit for the time of a command.
    pub fn waiting(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Runs a command of `drover cluster backup`. `Err` is the output of a failed command.
    pub async fn backup(
        &self,
        command: &str,
        setup: &Path,
        arguments: &[&str],
    ) -> anyhow::Result<Result<(), String>> {
        self.run(&["cluster", "backup", command], setup, arguments).await
    }

    /// The backups in a target, the newest first. Each is a line of JSON.
    pub async fn backups(&self, target: &Path) -> anyhow::Result<String> {
        let listed = self.output(&["cluster", "backup", "list"], target, &["--json"]).await?;
        listed.map_err(anyhow::Error::msg)
    }

    /// Runs a command that takes a file or a folder. `Err` is the output of a failed command.
    pub async fn run(
        &self,
        command: &[&str],
        path: &Path,
        arguments: &[&str],
    ) -> anyhow::Result<Result<(), String>> {
        Ok(self.output(command, path, arguments).await?.map(drop))
    }

    async fn output(
        &self,
        command: &[&str],
        path: &Path,
        arguments: &[&str],
    ) -> anyhow::Result<Result<String, String>> {
        let mut drover = Command::new(&self.program);
        drover.args(command).arg(path).args(arguments).env("DROVER_KEY_FILE", &self.key_file);
        let command = command.join(" ");
        drover.args(&self.connection).stdin(Stdio::null()).kill_on_drop(true);
        let output = timeout(self.patience, drover.output()).await;
        let output = output.with_context(|| format!("{command} does not end"))??;
        if output.status.success() {
            return Ok(Ok(String::from_utf8_lossy(&output.stdout).into_owned()));
        }
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        ensure!(!said.is_empty(), "{command} failed and said nothing");
        Ok(Err(said))
    }
}

/// A connection string for the command line.
pub(super) fn connection_string(policy: &str, key: &str) -> String {
    format!("HostName={HOST};SharedAccessKeyName={policy};SharedAccessKey={key}")
}
