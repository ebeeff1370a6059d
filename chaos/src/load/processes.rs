//! Runs the devices of [`super::field`] in child processes, because one process may hold too few open files.
//!
//! A child is `chaos load field`. It answers each line of its input with an [`Answer`] in JSON, and ends with its input.

use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::field::{Counts, Field, Habits};
use crate::fleet::{Credentials, Fleet};
use crate::process::own_cpu;

/// Well below the usual limits on open files.
const DEVICES_PER_PROCESS: usize = 10_000;
const RECONNECT: &str = "reconnect";

#[derive(Default, Serialize, Deserialize)]
pub struct Answer {
    pub counts: Counts,
    /// The CPU time that the devices have used since their start.
    pub cpu: Duration,
}

/// The running children. Dropping this kills them.
#[derive(Default)]
pub struct Processes(Vec<(Child, Lines<BufReader<ChildStdout>>)>);

impl Processes {
    /// Starts the devices `numbers`, which must have keys. They use TLS if `ca_file` names an authority.
    pub fn add(
        &mut self,
        fleet: &Fleet,
        ca_file: Option<&Path>,
        numbers: Range<usize>,
        habits: Habits,
    ) -> anyhow::Result<()> {
        let Credentials::Sas { host, key } = &fleet.credentials else {
            bail!("child processes need devices with keys");
        };
        let addresses: Vec<String> = fleet.addresses.iter().map(ToString::to_string).collect();
        let resends = habits.resends.to_possible_value().context("a hidden value")?;
        for first in numbers.clone().step_by(DEVICES_PER_PROCESS) {
            let count = DEVICES_PER_PROCESS.min(numbers.end - first);
            let mut child = Command::new(std::env::current_exe()?)
                .args(["load", "field", "--resends", resends.get_name()])
                .args(["--every", &humantime::format_duration(habits.every).to_string()])
                .args(["--addresses", &addresses.join(","), "--client-id", &fleet.client_id])
                .args(["--host", host, "--sas-key", key])
                .args(["--first", &first.to_string(), "--connections", &count.to_string()])
                .args(ca_file.map(|file| format!("--ca-file={}", file.display())))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
            self.0.push((child, lines));
        }
        Ok(())
    }

    /// The sum of [`Field::look`] over all children. With `reconnect`, their devices then reconnect. Fails if a child has ended.
    pub async fn look(&mut self, reconnect: bool) -> anyhow::Result<Answer> {
        let line = format!("{}\n", if reconnect { RECONNECT } else { "" });
        for (child, _) in &mut self.0 {
            child.stdin.as_mut().context("no input")?.write_all(line.as_bytes()).await?;
        }
        let mut sum = Answer::default();
        for (_, lines) in &mut self.0 {
            let line = lines.next_line().await?.context("a process of devices has ended")?;
            let Answer { counts, cpu } = serde_json::from_str(&line)?;
            sum.counts.add(counts);
            sum.cpu += cpu;
        }
        Ok(sum)
    }
}

/// The child's side. Returns at the end of the input.
pub async fn serve(field: &Field) -> anyhow::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let answer = serde_json::to_string(&Answer { counts: field.look(), cpu: own_cpu()? })?;
        writeln!(std::io::stdout(), "{answer}")?;
        if line == RECONNECT {
            field.reconnect();
        }
    }
    Ok(())
}
