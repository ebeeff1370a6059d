//! Child processes: starts, measures and ends them.
//!
//! Each process is controlled through its own handle, so a wrong pid cannot be killed.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::process::{Child, Command};

/// Linux counts CPU time in hundredths of a second for every program (`getconf CLK_TCK`).
const TICKS_PER_SECOND: f64 = 100.0;

/// A running child process. Dropping this kills it.
pub struct Process {
    pub name: String,
    child: Child,
}

/// The resources that a process has used so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub cpu: Duration,
    pub rss_bytes: u64,
    pub written_bytes: u64,
}

impl Process {
    /// Starts `command` and appends its output to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let open = || OpenOptions::new().create(true).append(true).open(log);
        let output = open().with_context(|| format!("opening {}", log.display()))?;
        let errors = output.try_clone()?;
        let child = command
            .stdin(Stdio::piped())
            .stdout(output)
            .stderr(errors)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {name}"))?;
        Ok(Self { name: name.to_owned(), child })
    }

    /// Sends SIGKILL and waits for the end of the process.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill().await.with_context(|| format!("killing {}", self.name))
    }

    /// Sends a signal by name, such as STOP or CONT.
    pub async fn signal(&self, name: &str) -> anyhow::Result<()> {
        let pid = self.child.id().with_context(|| format!("{} has ended", self.name))?;
        // A bare Debian has `kill` only in its shell.
        let sent = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status().await?;
        ensure!(sent.success(), "{} did not get the signal {name}", self.name);
        Ok(())
    }

    /// Whether SIGSTOP has stopped the process.
    pub fn is_stopped(&self) -> anyhow::Result<bool> {
        let pid = self.child.id().with_context(|| format!("{} has ended", self.name))?;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        Ok(status.lines().any(|line| line.starts_with("State:") && line.contains('T')))
    }

    /// Whether it has loaded a library of this name.
    pub fn has_mapped(&self, library: &str) -> anyhow::Result<bool> {
        let pid = self.child.id().with_context(|| format!("{} has ended", self.name))?;
        Ok(fs::read_to_string(format!("/proc/{pid}/maps"))?.contains(library))
    }

    /// Whether it has ended by itself.
    pub fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.ended()?.is_some())
    }

    /// How it has ended, if it has.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// The CPU time of the process and of its running children.
    pub fn cpu_with_children(&self) -> anyhow::Result<Duration> {
        let pid = self.child.id().with_context(|| format!("{} has ended", self.name))?;
        let mut cpu = self.usage()?.cpu;
        for entry in fs::read_dir("/proc")? {
            let folder = entry?.path();
            if let Ok(status) = fs::read_to_string(folder.join("status"))
                && field(&status, "PPid:").is_ok_and(|parent| parent == u64::from(pid))
                && let Ok(stat) = fs::read_to_string(folder.join("stat"))
            {
                cpu += cpu_time(&stat)?;
            }
        }
        Ok(cpu)
    }

    pub fn usage(&self) -> anyhow::Result<Usage> {
        let pid = self.child.id().with_context(|| format!("{} has ended", self.name))?;
        let read = |file: &str| {
            let path = format!("/proc/{pid}/{file}");
            fs::read_to_string(&path).with_context(|| format!("reading {path}"))
        };
        Ok(Usage {
            cpu: cpu_time(&read("stat")?)?,
            rss_bytes: 1024 * field(&read("status")?, "VmRSS:")?,
            // Another user's process cannot be read; the figure is 0 then.
            written_bytes: read("io").and_then(|text| field(&text, "write_bytes:")).unwrap_or(0),
        })
    }
}

/// The CPU time that this process has used.
pub fn own_cpu() -> anyhow::Result<Duration> {
    cpu_time(&fs::read_to_string("/proc/self/stat")?)
}

/// User and system time: fields 14 and 15. Counted after the name, which may contain anything.
fn cpu_time(stat: &str) -> anyhow::Result<Duration> {
    let (_, fields) = stat.rsplit_once(')').context("no name in /proc/PID/stat")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks = ticks.sum::<Result<u64, _>>()?;
    Ok(Duration::from_secs_f64(ticks as f64 / TICKS_PER_SECOND))
}

fn field(text: &str, name: &str) -> anyhow::Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let value = line.and_then(|line| line.split_whitespace().next());
    value.ok_or_else(|| anyhow!("no {name}"))?.parse().context("not a number")
}

/// Raises the limit on open files of this process and its children, as far as the machine allows, up to `files`.
pub async fn raise_file_limit(files: u32) -> anyhow::Result<()> {
    let pid = std::process::id().to_string();
    for limit in [format!("--nofile={files}:{files}"), "--nofile=20000:".to_owned()] {
        let output = Command::new("prlimit").args(["--pid", &pid, &limit]).output().await?;
        if output.status.success() {
            return Ok(());
        }
    }
    Err(anyhow!("this user may not hold 20,000 files: raise `ulimit -Hn`"))
}

/// The number of this machine's cores, and their model.
pub fn processor() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = info.lines().filter(|line| line.starts_with("processor")).count();
    format!("{cores} cores, {}", model.map_or("unknown", |(_, name)| name))
}

/// The limit on open files of this process and its children.
pub fn file_limit() -> anyhow::Result<u64> {
    field(&fs::read_to_string("/proc/self/limits")?, "Max open files")
}

/// The bytes of all files below `folder`, as `du` counts them.
pub async fn disk_bytes(folder: &Path) -> anyhow::Result<u64> {
    let output = Command::new("du").args(["-s", "--block-size=1"]).arg(folder).output().await?;
    let text = String::from_utf8(output.stdout)?;
    text.split_whitespace().next().context("du said nothing")?.parse().context("du said no number")
}

/// Flushes the file system of temporary folders, and returns the bytes that all programs have written to its block device.
pub async fn device_written_bytes() -> anyhow::Result<u64> {
    let folder = std::env::temp_dir();
    let device = fs::metadata(&folder)?.dev();
    let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xf_ff00));
    let synced = Command::new("sync").arg("--file-system").arg(&folder).status().await?;
    ensure!(synced.success(), "sync has failed for {}", folder.display());
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))
        .context("temporary folders have no block device: set TMPDIR to a folder on ext4 or XFS")?;
    let sectors: u64 = stat.split_whitespace().nth(6).context("no count of sectors")?.parse()?;
    Ok(sectors * 512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_found_behind_a_hostile_process_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 1 0 5 6 7";
        assert_eq!(cpu_time(stat).unwrap(), Duration::from_secs(2));
    }
}
