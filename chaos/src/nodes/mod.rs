//! Runs a real cluster: starts, kills and restarts `drover node` processes.
//!
//! [`authority`] makes the certificates and [`files`] the configuration. [`admin`] is a client of the API. [`commands`] sends
//! commands and calls one at a time, [`backend`] as fast as possible. [`spare`] is a node that joins later, and [`backup`] makes
//! and restores backups. The cluster's data is in a temporary folder, which is deleted with the cluster.

pub mod admin;
pub mod authority;
pub mod backend;
pub mod backup;
pub mod commands;
mod files;
pub mod firmware;
pub(crate) mod program;
pub mod spare;
pub(crate) mod status;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::fleet::Fleet;
use crate::mqtt::link::Tls;
use crate::peers::{total, until_ok};
use crate::process::{Process, Usage};
use admin::Admin;
use files::Layout;
pub use spare::Spare;

/// The hub's host name.
pub const HOST: &str = "localhost";
/// The key of every device in a run, base64 of 32 bytes. Test devices need no secret keys.
pub const DEVICE_KEY: &str = "ZHJvdmVyLWNoYW9zLWRldmljZS1rZXktMDEyMzQ1Njc=";
/// The key that encrypts the stores and backups of all tests, including those in `tests/data/fixtures`.
pub const ENCRYPTION_KEY: [u8; 32] = [7; 32];
/// Much longer than three nodes on two busy cores need to elect the leaders of all shards.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);

/// The size of a cluster.
#[derive(Debug, Clone)]
pub struct Shape {
    pub nodes: usize,
    pub shards: u32,
    /// The number of Raft groups to begin with. `None`: the hub's default.
    pub groups: Option<u32>,
}

/// Environment of nodes that seal messages after seconds, so that faults meet segments, too.
const SEALS_SOON: [(&str, &str); 2] =
    [("DROVER_STORAGE__SEAL_AFTER", "2s"), ("DROVER_STORAGE__SEGMENT_SPAN", "5s")];

/// Where a node runs. The default is loopback and a temporary folder.
#[derive(Debug, Clone, Default)]
pub struct NodeSetup {
    pub address: Option<IpAddr>,
    /// An empty folder for its data.
    pub data: Option<PathBuf>,
    /// Words before the node's command, for example to enter a namespace.
    pub wrapper: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub front: Option<Front>,
}

impl NodeSetup {
    /// Its node seals messages after seconds instead of minutes.
    pub fn sealing_soon(mut self) -> Self {
        let settings = SEALS_SOON.map(|(key, value)| (key.to_owned(), value.to_owned()));
        self.environment.extend(settings);
        self
    }

    /// Its node commits telemetry at once.
    pub fn without_delay(self) -> Self {
        self.with("DROVER_STORAGE__COMMIT_DELAY", "0ms")
    }

    /// Adds an environment variable.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// The listeners of a node.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    pub mqtt: SocketAddr,
    pub mqtts: SocketAddr,
    pub amqps: SocketAddr,
    pub admin: SocketAddr,
    pub peer: SocketAddr,
    pub http: SocketAddr,
}

/// A proxy before a node's peer listener.
#[derive(Debug, Clone, Copy)]
pub struct Front {
    /// Where the node listens.
    pub listener: SocketAddr,
    /// The address that other nodes connect to.
    pub shown: SocketAddr,
}

/// A running cluster. Dropping it ends its processes and deletes its data.
pub struct Nodes {
    program: PathBuf,
    layout: Layout,
    setups: Vec<NodeSetup>,
    processes: Vec<Option<Process>>,
    admin: Admin,
    folder: TempDir,
}

impl Nodes {
    /// Starts the nodes, initializes the cluster and waits until each shard has a leader.
    pub async fn start(shape: &Shape) -> anyhow::Result<Self> {
        Self::start_in(vec![NodeSetup::default(); shape.nodes], shape.shards, shape.groups).await
    }

    /// The same, with one node at each of `setups`.
    pub async fn start_at(setups: Vec<NodeSetup>, shards: u32) -> anyhow::Result<Self> {
        Self::start_in(setups, shards, None).await
    }

    /// The same, with the shards in this many Raft groups.
    pub async fn start_in(
        setups: Vec<NodeSetup>,
        shards: u32,
        groups: Option<u32>,
    ) -> anyhow::Result<Self> {
        let program = program::find()?;
        let folder = TempDir::with_prefix("drover-chaos-")?;
        let layout = Layout::create(folder.path(), &setups)?;
        let mut processes = Vec::new();
        for (node, setup) in setups.iter().enumerate() {
            processes.push(Some(spawn(&program, &layout, node, setup)?));
        }
        let token =
            bootstrap_token(&layout, &mut processes).await.with_context(|| logs(&layout))?;
        let admin = Admin::initialize(&layout, &token, shards, groups, READY_TIMEOUT)
            .await
            .with_context(|| logs(&layout))?;
        let nodes = Self { program, layout, setups, processes, admin, folder };
        nodes.until_led(READY_TIMEOUT).await?;
        Ok(nodes)
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The data folder of a node.
    pub fn data(&self, node: usize) -> PathBuf {
        self.layout.data(node)
    }

    pub fn count(&self) -> usize {
        self.processes.len()
    }

    /// Devices that connect without TLS, spread over the nodes.
    pub fn fleet(&self, client_id: &str) -> Fleet {
        Fleet::hub(self.layout.mqtt_addresses(), HOST, client_id, DEVICE_KEY)
    }

    /// The same by TLS.
    pub fn fleet_tls(&self, client_id: &str) -> anyhow::Result<Fleet> {
        let addresses: Vec<SocketAddr> = self.layout.mqtts_addresses();
        Ok(Fleet::hub(addresses, HOST, client_id, DEVICE_KEY).with_tls(self.tls()?))
    }

    /// The same by HTTPS, for single requests.
    pub fn fleet_https(&self, client_id: &str) -> anyhow::Result<Fleet> {
        let addresses = self.layout.https_addresses();
        Ok(Fleet::hub(addresses, HOST, client_id, DEVICE_KEY).with_tls(self.tls()?))
    }

    /// The same for [`crate::amqp`].
    pub fn fleet_amqp(&self, client_id: &str) -> anyhow::Result<Fleet> {
        let addresses = (0..self.count()).map(|node| self.ports(node).amqps).collect();
        Ok(Fleet::hub(addresses, HOST, client_id, DEVICE_KEY).with_tls(self.tls()?))
    }

    /// The listeners of a node.
    pub fn ports(&self, node: usize) -> Ports {
        self.layout.ports(node)
    }

    /// TLS settings that trust the nodes, without a client certificate.
    pub fn tls(&self) -> anyhow::Result<Tls> {
        Tls::new(self.layout.ca_pem.as_bytes(), HOST)
    }

    /// A file with the certificate of the authority that [`Self::tls`] trusts, for other processes.
    pub fn ca_file(&self) -> anyhow::Result<PathBuf> {
        self.layout.write_ca()
    }

    /// The addresses at which the nodes serve their metrics.
    pub fn http(&self) -> Vec<SocketAddr> {
        self.layout.http_addresses()
    }

    /// Prepares a node that can join later.
    pub fn spare(&self, setup: NodeSetup) -> anyhow::Result<Spare> {
        Spare::new(&self.layout, setup)
    }

    pub async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        let mut process = self.processes[node].take().context("the node is down already")?;
        process.kill().await
    }

    /// Kills a node if it is running.
    pub async fn end(&mut self, node: usize) -> anyhow::Result<()> {
        match self.processes[node].take() {
            Some(mut process) => process.kill().await,
            None => Ok(()),
        }
    }

    /// Copies the log of each node into `folder`.
    pub fn copy_logs(&self, folder: &Path) -> anyhow::Result<()> {
        for node in 0..self.count() {
            std::fs::copy(self.layout.log(node), folder.join(format!("node-{}.log", node + 1)))?;
        }
        Ok(())
    }

    /// The last lines that each node said.
    pub fn logs(&self) -> String {
        logs(&self.layout)
    }

    pub fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        ensure!(self.processes[node].is_none(), "the node is up already");
        self.processes[node] = Some(spawn(&self.program, &self.layout, node, &self.setups[node])?);
        Ok(())
    }

    /// The process of a running node. Fails if the node is down.
    pub fn process(&mut self, node: usize) -> anyhow::Result<&mut Process> {
        self.processes[node].as_mut().with_context(|| format!("node {} is down", node + 1))
    }

    /// Whether a started node has ended by itself. If so, it can be restarted.
    pub fn take_ended(&mut self, node: usize) -> anyhow::Result<bool> {
        let Some(process) = &mut self.processes[node] else { return Ok(false) };
        let has_ended = process.has_ended()?;
        if has_ended {
            self.processes[node] = None;
        }
        Ok(has_ended)
    }

    pub fn usage_of(&self, node: usize) -> anyhow::Result<Usage> {
        self.processes[node].as_ref().context("the node is down")?.usage()
    }

    /// The resources that all running nodes have used.
    pub fn usage(&self) -> anyhow::Result<Usage> {
        total(self.processes.iter().flatten())
    }

    /// Fails if a node has ended by itself, and shows the end of its log.
    pub fn check_alive(&mut self) -> anyhow::Result<()> {
        for process in self.processes.iter_mut().flatten() {
            let ended = process.has_ended()?;
            ensure!(!ended, "{} ended by itself\n{}", process.name, logs(&self.layout));
        }
        Ok(())
    }

    /// Waits until every shard, and the meta group, has a leader that is up.
    pub async fn until_led(&self, patience: Duration) -> anyhow::Result<()> {
        until_ok("every shard has a leader", patience, async || {
            let status = self.admin.status().await?;
            let leaderless = status.shards.iter().filter(|shard| shard.leader.is_none()).count();
            ensure!(
                leaderless == 0,
                "{leaderless} of {} groups have no leader",
                status.shards.len()
            );
            Ok(())
        })
        .await
        .with_context(|| logs(&self.layout))
    }

    /// Waits until `node` itself answers, and returns how long that took.
    pub async fn until_answers(&self, node: usize, patience: Duration) -> anyhow::Result<Duration> {
        let begin = Instant::now();
        while begin.elapsed() < patience {
            if self.admin.status_at(node).await.is_ok() {
                return Ok(begin.elapsed());
            }
            sleep(PAUSE).await;
        }
        self.admin.status_at(node).await.with_context(|| logs(&self.layout))?;
        Ok(begin.elapsed())
    }
}

/// Waits for the bootstrap token of the first node. Fails if a node ends meanwhile.
async fn bootstrap_token(
    layout: &Layout,
    processes: &mut [Option<Process>],
) -> anyhow::Result<String> {
    let begin = Instant::now();
    loop {
        for process in processes.iter_mut().flatten() {
            ensure!(!process.has_ended()?, "{} ended by itself", process.name);
        }
        match layout.bootstrap_token() {
            Err(_) if begin.elapsed() < READY_TIMEOUT => sleep(PAUSE).await,
            answer => return answer.context("the first node does not start"),
        }
    }
}

fn spawn(
    program: &Path,
    layout: &Layout,
    node: usize,
    setup: &NodeSetup,
) -> anyhow::Result<Process> {
    let mut words = setup.wrapper.iter().map(AsRef::as_ref).chain([program.as_os_str()]);
    let mut command = Command::new(words.next().expect("the program itself is a word"));
    command.env("DROVER_KEY_FILE", layout.key_file());
    command.args(words).envs(setup.environment.iter().cloned());
    // The nodes end when this program does, even if it is killed.
    command.args(["node", "--stop-at-end-of-input", "--config"]).arg(layout.config(node));
    Process::start(&format!("node {}", node + 1), &mut command, &layout.log(node))
}

/// The last lines that each node said.
fn logs(layout: &Layout) -> String {
    const LINES: usize = 8;
    let mut text = String::new();
    for node in 0..layout.count() {
        let log = std::fs::read_to_string(layout.log(node)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().rev().take(LINES).collect();
        for line in lines.iter().rev() {
            text.extend(["node ", &(node + 1).to_string(), " | ", line, "\n"]);
        }
    }
    text
}
