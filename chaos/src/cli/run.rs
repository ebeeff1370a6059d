//! `chaos run` puts a cluster of real processes under faults drawn from a seed.
//!
//! Where network namespaces are available, this process creates them and starts itself again inside the one for clients. The
//! outer process removes the namespaces, mounts and folders, however the run ends.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum as _};
use drover_chaos::kill::report::Verdict;
use drover_chaos::net::lab::{self, Lab};
use drover_chaos::run::manual::{self, Origin};
use drover_chaos::run::nemesis::Nemesis;
use drover_chaos::run::plan::Plan;
use drover_chaos::run::{self, page};
use drover_chaos::{disk, process, skip};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::signal::ctrl_c;

/// Begins the name of each run's temporary folder; the process id follows.
const PREFIX: &str = "drover-chaos-run-";

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(super) struct Run {
    /// Draws the run. Default: a new one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
    #[arg(long, conflicts_with = "seconds")]
    minutes: Option<u64>,
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// What happens to the cluster. Default: everything.
    #[arg(long, value_enum, value_delimiter = ',')]
    nemesis: Vec<Nemesis>,
    /// Write the report here, as report.json and report.html, and as chaos-run.md with chaos-run.svg for the manual.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Run with one seed after the other until one fails or this is interrupted.
    #[arg(long)]
    until_stopped: bool,
    /// One fault at a time and none left out: for the times of failovers.
    #[arg(long)]
    single: bool,
    /// Disks forget what they said was synced. The run must find that: it fails unless acknowledged messages are missed.
    #[arg(long)]
    lying_disks: bool,
    /// Do without namespaces, as where this is not root: proxies stand between the nodes.
    #[arg(long)]
    userspace: bool,
    /// Begin with a year of history, which has a file for each day and shard. Use a release build.
    #[arg(long)]
    aged: bool,
    /// The nodes back the hub up each minute. The last backup that began during the faults is restored and checked.
    #[arg(long)]
    scheduled_backups: bool,
    #[arg(long)]
    json: bool,
    /// The process that made the namespaces, one of which this one runs in.
    #[arg(long, hide = true)]
    lab_of: Option<u32>,
}

impl Run {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        if let Some(owner) = self.lab_of {
            end_with_watcher();
            let plan = self.plan(self.seed.context("a run inside a lab is told its seed")?);
            let lab = Lab::of(owner, plan.hosts());
            return self.here(&plan, Ok(lab)).await;
        }
        remove_stale().await?;
        if let Some(reason) = disk::obstacle().filter(|_| self.lying_disks) {
            skip::report(&format!("disks cannot lie: {reason}"));
            return Ok(());
        }
        loop {
            let seed = self.seed.unwrap_or_else(|| rand::random_range(0..1_000_000));
            self.once(seed).await?;
            if !self.until_stopped {
                return Ok(());
            }
            ensure!(self.seed.is_none(), "--until-stopped draws its seeds itself");
        }
    }

    fn plan(&self, seed: u64) -> Plan {
        let seconds = self.minutes.map_or(self.seconds, |minutes| minutes * 60);
        let nemeses = if self.nemesis.is_empty() {
            Nemesis::value_variants().to_vec()
        } else {
            self.nemesis.clone()
        };
        let mut plan = Plan::new(seed, Duration::from_secs(seconds), nemeses);
        if self.lying_disks {
            // This run only counts lost messages. It must not wait for commands, campaigns and offsets that the hub has lost.
            (plan.workload.recipients, plan.workload.has_rollouts) = (0, false);
            (plan.workload.has_amqp, plan.workload.has_broker) = (false, false);
        }
        Plan {
            is_single: self.single,
            has_lying_disks: self.lying_disks,
            is_userspace: self.userspace,
            is_aged: self.aged,
            has_schedule: self.scheduled_backups,
            ..plan
        }
    }

    async fn once(&self, seed: u64) -> anyhow::Result<()> {
        let plan = self.plan(seed);
        if self.userspace {
            return self.here(&plan, Err("--userspace".to_owned())).await;
        }
        match lab::obstacle().await {
            Some(reason) => self.here(&plan, Err(reason)).await,
            None => self.inside(&plan).await,
        }
    }

    /// Runs the plan in this process.
    async fn here(&self, plan: &Plan, lab: Result<Lab, String>) -> anyhow::Result<()> {
        process::raise_file_limit(65_536).await?;
        // Inside a lab this folder belongs to the run; the outer process keeps it if the run fails.
        let logs = self.lab_of.map(|_| std::env::temp_dir());
        let origin = Origin::find().await?;
        let report = run::run(plan, lab, logs.as_deref()).await?;
        if let Some(folder) = &self.report {
            std::fs::create_dir_all(folder)?;
            std::fs::write(folder.join("report.json"), serde_json::to_vec_pretty(&report)?)?;
            std::fs::write(folder.join("report.html"), page::html(&report))?;
            manual::write(folder, plan, &origin, &report)?;
        }
        super::print(&report, &report, self.json)?;
        for left in report.left_out.iter().filter(|_| !self.userspace) {
            skip::report(&format!("{} is left out: {}", left.nemesis, left.reason));
        }
        if self.lying_disks {
            let lost = report.checked.telemetry.lost.total();
            ensure!(lost > 0, "disks that lie were not found out: no message is missed");
            eprintln!(
                "found out, as it must be: on disks that lie {lost} acknowledged messages are lost"
            );
            return Ok(());
        }
        ensure!(report.verdict == Verdict::Valid, "the run did not pass: {:?}", report.verdict);
        Ok(())
    }

    /// Runs the plan in a child process inside new network namespaces.
    async fn inside(&self, plan: &Plan) -> anyhow::Result<()> {
        let lab = Lab::create(plan.hosts()).await.context("making namespaces")?;
        let folder = TempDir::with_prefix(format!("{PREFIX}{}-", std::process::id()))?;
        let ended = self.child(plan, &lab, folder.path()).await;
        lab.remove().await;
        disk::remove_stale()?;
        let status = ended?;
        if !status.success() {
            let kept = folder.keep();
            anyhow::bail!("{status}; the nodes' logs are in {}", kept.display());
        }
        Ok(())
    }

    async fn child(&self, plan: &Plan, lab: &Lab, folder: &Path) -> anyhow::Result<ExitStatus> {
        let inside = lab.inside_clients();
        let mut command = Command::new(&inside[0]);
        command
            .args(&inside[1..])
            .arg(std::env::current_exe()?)
            .args(plan.replay().split(' ').skip(1))
            .args(self.json.then_some("--json"))
            .args(["--lab-of", &std::process::id().to_string()])
            .env("TMPDIR", folder)
            .stdin(Stdio::piped())
            .kill_on_drop(true);
        if let Some(report) = &self.report {
            command.arg("--report").arg(report);
        }
        let mut child = command.spawn().context("starting this program once more")?;
        // `wait` would close the child's standard input, and the child would take that as the end of this process.
        let watched = child.stdin.take();
        let status = tokio::select! {
            status = child.wait() => Ok(status?),
            interrupted = ctrl_c() => {
                interrupted?;
                child.kill().await?;
                Err(anyhow::anyhow!("interrupted"))
            }
        };
        drop(watched);
        status
    }
}

/// Exits when the outer process is gone, which closes our standard input. Otherwise this run would continue in namespaces that
/// the
/// next start removes as stale. The nodes end with this process.
fn end_with_watcher() {
    std::thread::spawn(|| {
        // The outer process never writes, so this returns only when the pipe is closed.
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        std::process::exit(1);
    });
}

/// Removes namespaces, mounts and folders of runs whose outer process was killed, too.
async fn remove_stale() -> anyhow::Result<()> {
    let namespaces = lab::remove_stale().await?;
    let disks = disk::remove_stale()?;
    for entry in std::fs::read_dir(std::env::temp_dir())? {
        let entry = entry?;
        if is_stale(&entry.file_name().to_string_lossy()) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    if namespaces + disks > 0 {
        tracing::warn!(namespaces, disks, "removed what an earlier run had left");
    }
    Ok(())
}

/// Whether this is the folder of a run whose process is gone. Logs of a failed run stay until the next start.
fn is_stale(name: &str) -> bool {
    let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
    owner.is_some_and(|owner| {
        owner.parse::<u32>().is_ok() && !Path::new("/proc").join(owner).exists()
    })
}
