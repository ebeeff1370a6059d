//! A cgroup with a memory limit, beneath the cgroup of this process. So all limits of this process still apply.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::peers::until_ok;

const PROCESSES: &str = "cgroup.procs";
const CONTROLLERS: &str = "cgroup.subtree_control";
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Dropping it removes the cgroup, if it is empty.
pub(super) struct Cgroup {
    parent: PathBuf,
    folder: PathBuf,
    is_v1: bool,
    /// In v2, a cgroup with processes cannot limit its children. So this process waits in a sibling.
    sibling: Option<PathBuf>,
}

impl Cgroup {
    pub(super) fn create(bytes: u64) -> anyhow::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let v1 = own.lines().find_map(|line| line.split_once(":memory:/")).map(|(_, path)| path);
        let path = v1.or_else(|| own.lines().find_map(|line| line.strip_prefix("0::/")));
        let (is_v1, process) = (v1.is_some(), std::process::id().to_string());
        let mount = if is_v1 { "/sys/fs/cgroup/memory" } else { "/sys/fs/cgroup" };
        let parent = Path::new(mount).join(path.context("this process has no cgroup")?);
        let folder = parent.join(format!("drover-{process}"));
        fs::create_dir(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let mut cgroup = Self { parent, folder, is_v1, sibling: None };
        let [limit, swap] = if is_v1 {
            ["memory.limit_in_bytes", "memory.swappiness"]
        } else {
            ["memory.max", "memory.swap.max"]
        };
        if !is_v1 && !cgroup.folder.join(limit).exists() {
            let sibling = cgroup.parent.join(format!("chaos-{process}"));
            fs::create_dir(&sibling)?;
            fs::write(cgroup.sibling.insert(sibling).join(PROCESSES), &process)?;
            fs::write(cgroup.parent.join(CONTROLLERS), "+memory")
                .context("start chaos with `systemd-run --user --scope -p Delegate=yes`")?;
        }
        fs::write(cgroup.folder.join(limit), bytes.to_string())?;
        if cgroup.folder.join(swap).exists() {
            fs::write(cgroup.folder.join(swap), "0")?;
        }
        Ok(cgroup)
    }

    /// Words before a command that start it in this cgroup.
    pub(super) fn wrapper(&self) -> Vec<String> {
        let file = self.folder.join(PROCESSES).display().to_string();
        ["sh", "-c", r#"echo $$ > "$0" && exec "$@""#, file.as_str()].map(str::to_owned).to_vec()
    }

    /// The memory that the kernel cannot reclaim from the processes.
    pub(super) fn anonymous_bytes(&self) -> anyhow::Result<u64> {
        self.read("memory.stat", if self.is_v1 { "rss " } else { "anon " })
    }

    /// It includes the page cache.
    pub(super) fn peak_bytes(&self) -> anyhow::Result<u64> {
        self.read(if self.is_v1 { "memory.max_usage_in_bytes" } else { "memory.peak" }, "")
    }

    pub(super) fn oom_kills(&self) -> anyhow::Result<u64> {
        self.read(if self.is_v1 { "memory.oom_control" } else { "memory.events" }, "oom_kill ")
    }

    /// Waits for the end of its processes.
    pub(super) async fn remove(self) -> anyhow::Result<()> {
        until_ok("the cgroup is empty", EXIT_TIMEOUT, async || Ok(fs::remove_dir(&self.folder)?))
            .await
    }

    fn read(&self, file: &str, prefix: &str) -> anyhow::Result<u64> {
        let text = fs::read_to_string(self.folder.join(file))
            .with_context(|| format!("reading {file}"))?;
        let value = text.lines().find_map(|line| line.strip_prefix(prefix));
        Ok(value.with_context(|| format!("{file} lacks {prefix}"))?.parse()?)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // A step fails if there is nothing to undo.
        fs::remove_dir(&self.folder).ok();
        if let Some(sibling) = &self.sibling {
            fs::write(self.parent.join(CONTROLLERS), "-memory").ok();
            fs::write(self.parent.join(PROCESSES), std::process::id().to_string()).ok();
            fs::remove_dir(sibling).ok();
        }
    }
}
