//! Sets up a network namespace, a disk, a clock and a CPU quota for each node, as far as this machine supports them.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::Serialize;
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::backup::Shelf;
use super::nemesis::{Need, Nemesis};
use super::network::{Cut, Network, Proxies};
use super::plan::Plan;
use super::strangers;
use crate::cgroup::Quotas;
use crate::disk::{self, Behaviour, Disk};
use crate::faketime::{self, WallClock};
use crate::net::lab::Lab;
use crate::nodes::spare::Spare;
use crate::nodes::{NodeSetup, Nodes};

/// The interval at which a fault polls the nodes.
pub(super) const POLL: Duration = Duration::from_millis(50);

const PAUSE: Duration = Duration::from_millis(100);

/// A nemesis that this machine does not support, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    pub nemesis: Nemesis,
    pub reason: String,
}

pub(super) struct Site {
    network: Network,
    disks: Vec<Disk>,
    clocks: Vec<WallClock>,
    quotas: Option<Quotas>,
    /// Setups of the founders, and of one more node if the plan has one that joins.
    setups: Vec<NodeSetup>,
    founders: usize,
    spare: Option<Arc<Mutex<Spare>>>,
    shelf: Rc<Shelf>,
    /// [`Plan::patience`].
    pub(super) patience: Duration,
    _folder: TempDir,
}

impl Site {
    /// Prepares what the plan's nemeses need. Returns those that must be left out. `lab` has the reason if there are no
    /// namespaces.
    pub(super) async fn prepare(
        plan: &Plan,
        lab: Result<Lab, String>,
    ) -> anyhow::Result<(Self, Vec<LeftOut>)> {
        let folder = TempDir::with_prefix("drover-chaos-site-")?;
        let founders = plan.workload.nodes;
        let shelf = Shelf::new(folder.path());
        let mut setups = vec![common_setup(plan, &shelf)?; plan.hosts()];
        let mut obstacles: Vec<(Need, String)> = Vec::new();
        let network = match lab {
            Ok(lab) => {
                for (node, setup) in setups.iter_mut().enumerate() {
                    setup.address = Some(lab.address(node).into());
                    setup.wrapper = lab.inside(node);
                }
                Network::Namespaces(lab)
            }
            Err(reason) => {
                tracing::warn!(reason, "no namespaces: proxies stand between the nodes");
                let reason = format!("proxies cannot lose packets, and no namespaces: {reason}");
                obstacles.push((Need::Packets, reason));
                Network::Proxies(Proxies::start(&mut setups).await?)
            }
        };
        if plan.nemeses.contains(&Nemesis::Strangers) {
            for setup in &mut setups {
                setup.environment.extend(strangers::settings());
            }
        }
        let disks = match disk::obstacle() {
            None => mount(folder.path(), &mut setups[..founders])?,
            Some(reason) => {
                obstacles.push((Need::Disk, reason));
                Vec::new()
            }
        };
        let wants_clocks = plan.nemeses.iter().any(|nemesis| nemesis.need() == Need::Clock);
        let clocks = match faketime::library() {
            Some(library) if wants_clocks => {
                set_clocks(folder.path(), &library, &mut setups[..founders])?
            }
            Some(_) => Vec::new(),
            None => {
                obstacles.push((Need::Clock, "libfaketime is not installed".to_owned()));
                Vec::new()
            }
        };
        let quotas =
            plan.nemeses.contains(&Nemesis::Overload).then(|| limit(&mut setups[..founders]));
        let quotas = quotas.transpose().unwrap_or_else(|error| {
            obstacles.push((Need::Quotas, format!("{error:#}")));
            None
        });
        let left_out = plan.nemeses.iter().filter_map(|nemesis| {
            let (_, reason) = obstacles.iter().find(|(need, _)| *need == nemesis.need())?;
            Some(LeftOut { nemesis: *nemesis, reason: reason.clone() })
        });
        let left_out = left_out.collect();
        let (spare, patience) = (None, plan.patience());
        let site = Self {
            network,
            disks,
            clocks,
            quotas,
            setups,
            founders,
            spare,
            shelf,
            patience,
            _folder: folder,
        };
        Ok((site, left_out))
    }

    /// The setups of the founders.
    pub(super) fn setups(&self) -> Vec<NodeSetup> {
        self.setups[..self.founders].to_vec()
    }

    /// The largest number of nodes.
    pub(super) fn count(&self) -> usize {
        self.setups.len()
    }

    /// Prepares the node that joins later, if the plan has one.
    pub(super) fn prepare_spare(&mut self, nodes: &Nodes) -> anyhow::Result<()> {
        let setup = self.setups.get(self.founders).cloned();
        let spare = setup.map(|setup| nodes.spare(setup)).transpose()?;
        self.spare = spare.map(|spare| Arc::new(Mutex::new(spare)));
        Ok(())
    }

    pub(super) fn spare(&self) -> anyhow::Result<Arc<Mutex<Spare>>> {
        self.spare.clone().context("there is no place where a node could join")
    }

    /// The backups of the run.
    pub(super) fn shelf(&self) -> Rc<Shelf> {
        Rc::clone(&self.shelf)
    }

    pub(super) fn network(&self) -> &Network {
        &self.network
    }

    pub(super) fn disk(&self, node: usize) -> anyhow::Result<&Disk> {
        self.disks.get(node).context("there is no disk to take apart")
    }

    pub(super) fn quotas(&self) -> anyhow::Result<&Quotas> {
        self.quotas.as_ref().context("there is no quota to set")
    }

    /// Call it when the nodes have ended.
    pub(super) async fn remove_quotas(&mut self) -> anyhow::Result<()> {
        let Some(quotas) = self.quotas.take() else { return Ok(()) };
        quotas.remove().await
    }

    /// From now on, all disks report syncs without performing them. After a power loss, each returns to its state at this moment.
    pub(super) fn lie(&self) {
        self.disks.iter().for_each(Disk::lie);
    }

    /// Sets the offset of a node's clock in seconds.
    pub(super) fn set_clock(&self, node: usize, offset_s: i64) -> anyhow::Result<()> {
        self.clocks.get(node).context("there is no clock to set")?.set(offset_s)
    }

    /// Ends every fault that can be ended without a node's help.
    pub(super) async fn heal_all(&self) -> anyhow::Result<()> {
        self.quotas.iter().try_for_each(Quotas::lift)?;
        for disk in &self.disks {
            disk.behave(Behaviour::default());
        }
        for clock in &self.clocks {
            clock.set(0)?;
        }
        for node in 0..self.setups.len() {
            self.network.cut(node, &[], Cut::Silence).await?;
        }
        Ok(())
    }

    /// Waits until every node answers and knows a leader of every shard. Nodes of `may_end` that have ended by themselves are
    /// restarted; for any other node, ending is a bug.
    pub(super) async fn until_healthy(
        &self,
        nodes: &mut Nodes,
        may_end: &[usize],
        patience: Duration,
    ) -> anyhow::Result<()> {
        let begin = Instant::now();
        loop {
            restart_ended(nodes, may_end)?;
            nodes.check_alive()?;
            match healthy(nodes).await {
                Ok(()) => return Ok(()),
                Err(error) if begin.elapsed() > patience => {
                    bail!("not healthy again after {patience:?}: {error:#}\n{}", nodes.logs());
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}

/// Restarts those nodes of `may_end` that have ended by themselves.
pub(super) fn restart_ended(nodes: &mut Nodes, may_end: &[usize]) -> anyhow::Result<()> {
    for node in may_end {
        if nodes.take_ended(*node)? {
            tracing::info!(node = node + 1, "ended by itself and is started again");
            nodes.restart(*node)?;
        }
    }
    Ok(())
}

/// Keeps restarting such nodes, because a task may need them to finish. Returns only if a node cannot be started.
pub(super) async fn keep_up(nodes: &mut Nodes, may_end: &[usize]) -> anyhow::Error {
    loop {
        if let Err(error) = restart_ended(nodes, may_end) {
            return error;
        }
        sleep(PAUSE).await;
    }
}

async fn healthy(nodes: &Nodes) -> anyhow::Result<()> {
    for node in 0..nodes.count() {
        let status =
            nodes.admin().status_at(node).await.with_context(|| format!("node {}", node + 1))?;
        let leaderless = status.shards.iter().filter(|shard| shard.leader.is_none()).count();
        ensure!(leaderless == 0, "node {} knows no leader of {leaderless} groups", node + 1);
    }
    Ok(())
}

fn common_setup(plan: &Plan, shelf: &Shelf) -> anyhow::Result<NodeSetup> {
    // A full disk reports a small size. By default, retention would then delete history to fit into half of that.
    let setup = NodeSetup::default().sealing_soon().with("DROVER_RETENTION__BYTES", "100GiB");
    let networks = format!(r#"["127.0.0.0/8", "{}"]"#, Lab::client_address());
    let setup = setup.with("DROVER_MODBUS__NETWORKS", &networks);
    if plan.has_schedule { shelf.schedule(setup) } else { Ok(setup) }
}

fn mount(folder: &Path, setups: &mut [NodeSetup]) -> anyhow::Result<Vec<Disk>> {
    let mut disks = Vec::new();
    for (node, setup) in setups.iter_mut().enumerate() {
        let mountpoint = folder.join(format!("disk-{}", node + 1));
        let backing = folder.join(format!("backing-{}", node + 1));
        fs::create_dir(&mountpoint)?;
        fs::create_dir(&backing)?;
        let disk = Disk::mount(&mountpoint, &backing).context("mounting a disk")?;
        setup.data = Some(mountpoint.join("data"));
        disks.push(disk);
    }
    Ok(disks)
}

fn limit(setups: &mut [NodeSetup]) -> anyhow::Result<Quotas> {
    let quotas = Quotas::create(setups.len())?;
    for (node, setup) in setups.iter_mut().enumerate() {
        setup.wrapper.splice(..0, quotas.setup(node).wrapper);
    }
    Ok(quotas)
}

fn set_clocks(
    folder: &Path,
    library: &Path,
    setups: &mut [NodeSetup],
) -> anyhow::Result<Vec<WallClock>> {
    let mut clocks = Vec::new();
    for (node, setup) in setups.iter_mut().enumerate() {
        let clock = WallClock::new(folder.join(format!("clock-{}", node + 1)))?;
        setup.environment.extend(clock.environment(library));
        clocks.push(clock);
    }
    Ok(clocks)
}
