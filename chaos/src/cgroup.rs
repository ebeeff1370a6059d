//! Cgroups with a CPU quota, beneath the cgroup of this process. So all limits of this process still apply.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::nodes::NodeSetup;
use crate::peers::until_ok;

const PROCESSES: &str = "cgroup.procs";
const CONTROLLERS: &str = "cgroup.subtree_control";
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// With the default of 100 ms, a node that has used its quota would stand still for long.
const PERIOD_US: f64 = 20_000.0;
/// The kernel accepts no smaller quota. A smaller share gets a longer period.
const QUOTA_US_MIN: f64 = 1_000.0;

/// Dropping it removes the cgroup, if it is empty.
struct Cgroup {
    parent: PathBuf,
    folder: PathBuf,
    is_v1: bool,
    /// In v2, a cgroup with processes cannot limit its children. So this process waits in a sibling.
    sibling: Option<PathBuf>,
}

impl Cgroup {
    fn create() -> anyhow::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let v1 = own.lines().find_map(|line| {
            let (names, path) = line.split_once(':')?.1.split_once(":/")?;
            names.split(',').any(|name| name == "cpu").then_some(path)
        });
        let path = v1.or_else(|| own.lines().find_map(|line| line.strip_prefix("0::/")));
        let (is_v1, process) = (v1.is_some(), std::process::id().to_string());
        let mount = Path::new("/sys/fs/cgroup").join(if is_v1 { "cpu" } else { "" });
        let parent = mount.join(path.context("this process has no cgroup")?);
        let folder = parent.join(format!("drover-{process}"));
        fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let mut cgroup = Self { parent, folder, is_v1, sibling: None };
        if !is_v1 && !cgroup.folder.join("cpu.max").exists() {
            let sibling = cgroup.parent.join(format!("chaos-{process}"));
            fs::create_dir(&sibling)?;
            fs::write(cgroup.sibling.insert(sibling).join(PROCESSES), &process)?;
            fs::write(cgroup.parent.join(CONTROLLERS), "+cpu")
                .context("start chaos with `systemd-run --user --scope -p Delegate=yes`")?;
        }
        Ok(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // A step fails if there is nothing to undo.
        fs::remove_dir(&self.folder).ok();
        if let Some(sibling) = &self.sibling {
            fs::write(self.parent.join(CONTROLLERS), "-cpu").ok();
            fs::write(self.parent.join(PROCESSES), std::process::id().to_string()).ok();
            fs::remove_dir(sibling).ok();
        }
    }
}

/// A cgroup with a CPU quota for each node. At first they have no limit.
pub(crate) struct Quotas {
    all: Cgroup,
    folders: Vec<PathBuf>,
}

impl Quotas {
    pub(crate) fn create(nodes: usize) -> anyhow::Result<Self> {
        let all = Cgroup::create().context("cannot create a cgroup with a CPU quota")?;
        // Each node weighs as much as a process beside them.
        let (file, weight) = if all.is_v1 { ("cpu.shares", 1024) } else { ("cpu.weight", 100) };
        fs::write(all.folder.join(file), (weight * nodes).to_string())?;
        if !all.is_v1 {
            fs::write(all.folder.join(CONTROLLERS), "+cpu")?;
        }
        let folders: Vec<_> = (1..=nodes).map(|node| all.folder.join(node.to_string())).collect();
        folders.iter().try_for_each(fs::create_dir_all)?;
        let quotas = Self { all, folders };
        quotas.lift()?;
        Ok(quotas)
    }

    /// Starts a node in its cgroup, so the quota also covers its restarts and its children.
    pub(crate) fn setup(&self, node: usize) -> NodeSetup {
        NodeSetup { wrapper: wrapper(&self.folders[node]), ..NodeSetup::default() }
    }

    /// Limits each node to this many cores, which must be at least 0.001.
    pub(crate) fn set(&self, cores: f64) -> anyhow::Result<()> {
        let quota_us = (cores * PERIOD_US).max(QUOTA_US_MIN);
        self.write(&format!("{quota_us:.0}"), quota_us / cores)
    }

    pub(crate) fn lift(&self) -> anyhow::Result<()> {
        self.write(if self.all.is_v1 { "-1" } else { "max" }, PERIOD_US)
    }

    fn write(&self, quota_us: &str, period_us: f64) -> anyhow::Result<()> {
        for folder in &self.folders {
            if self.all.is_v1 {
                fs::write(folder.join("cpu.cfs_period_us"), format!("{period_us:.0}"))?;
                fs::write(folder.join("cpu.cfs_quota_us"), quota_us)?;
            } else {
                fs::write(folder.join("cpu.max"), format!("{quota_us} {period_us:.0}"))?;
            }
        }
        Ok(())
    }

    /// Waits for the end of the nodes.
    pub(crate) async fn remove(self) -> anyhow::Result<()> {
        self.lift()?;
        for folder in &self.folders {
            remove(folder).await?;
        }
        remove(&self.all.folder).await
    }
}

/// Words before a command that start it in a cgroup.
fn wrapper(folder: &Path) -> Vec<String> {
    let file = folder.join(PROCESSES).display().to_string();
    ["sh", "-c", r#"echo $$ > "$0" && exec "$@""#, file.as_str()].map(str::to_owned).to_vec()
}

async fn remove(folder: &Path) -> anyhow::Result<()> {
    until_ok("the cgroup is empty", EXIT_TIMEOUT, async || Ok(fs::remove_dir(folder)?)).await
}
