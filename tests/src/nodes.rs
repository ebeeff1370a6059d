//! Runs real nodes: the built `drover`, in a temporary folder and on free loopback ports. Each is ended by its own pid.
//!
//! When a test fails, its folder is kept with a log for each node, and the test's output has its path.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use drover_base::encryption::DEV_FILE;
use drover_chaos::faketime::{self, WallClock};
use drover_chaos::mqtt::link::Tls;
use drover_chaos::nodes::ENCRYPTION_KEY;
use drover_chaos::ports::{self, loopback};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::clients::{Admin, HOST};
use crate::programs::{self, signal};
use crate::{PATIENCE, PAUSE, until_ok};

/// Without the port for AMQP. Those follow the other ports of all nodes.
const PORTS_A_NODE: u16 = 7;
/// Twice the default timers, for clusters of several nodes. Other tests may stall a node, and an election would close connections.
const ELECTIONS: [(&str, &str); 2] = [("raft.election_min", "1s"), ("raft.election_max", "1500ms")];
/// Tests count alarms and events, so those of the hub must not depend on how long a test takes.
const NO_HUB_ALARMS: (&str, &str) = ("monitoring.alarm_delay", "0s");

/// The shards of a new cluster, and the Raft groups that hold them at first. 0 means the hub's default.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    pub shards: u32,
    pub groups: u32,
}

impl Layout {
    /// 32 shards, in as many groups as the nodes need.
    pub const DEFAULT: Self = Self { shards: 0, groups: 0 };

    /// The layout of a test that names none.
    fn usual(nodes: usize, settings: &[(&str, &str)]) -> Self {
        match nodes {
            1 if settings.is_empty() => Self::DEFAULT,
            // Each node leads a group of two shards.
            3 => Self { shards: 6, groups: 0 },
            // Limits of a shard are reached sooner.
            _ => Self { shards: 4, groups: 0 },
        }
    }
}

/// A cluster of real processes.
pub struct Nodes {
    layout: Layout,
    members: Vec<Node>,
    /// `None` when the folder is to be kept.
    folder: Option<TempDir>,
}

struct Node {
    home: PathBuf,
    /// The first of its ports, which are in the order of `drover dev --ports`.
    ports: u16,
    amqps: u16,
    /// Environment variables: settings that differ from those that `drover dev` writes, and others.
    settings: Vec<(String, String)>,
    /// The size of a separate file system for the store, in the syntax of `mount`. It disappears with the process.
    disk: Option<String>,
    /// The limit on open files.
    open_files: Option<u32>,
    build: Build,
    process: Option<Child>,
}

/// Which program a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    Current,
    /// Supports one more feature level.
    Newer,
    /// The build of an earlier revision that `make upgrade-test` names in `UPGRADE_FROM`. Without that, the current one.
    Earlier,
}

impl Nodes {
    /// Starts a cluster and waits until it serves.
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_with(count, &[]).await
    }

    /// The same with settings such as `("storage.reserve", "1GiB")`.
    pub async fn start_with(count: usize, settings: &[(&str, &str)]) -> Result<Self> {
        Self::prepare(count, settings)?.started(count).await
    }

    /// The same with these shards and groups.
    pub async fn start_in(count: usize, layout: Layout, settings: &[(&str, &str)]) -> Result<Self> {
        let mut nodes = Self::prepare(count, settings)?;
        nodes.layout = layout;
        nodes.started(count).await
    }

    /// The same with another build.
    pub async fn start_as(count: usize, build: Build) -> Result<Self> {
        Self::prepare_as(count, &[], build)?.started(count).await
    }

    /// Starts one node with a limit on open files, which includes sockets.
    pub async fn start_with_few_files(open_files: u32) -> Result<Self> {
        let mut nodes = Self::prepare(1, &[])?;
        nodes.members[0].open_files = Some(open_files);
        nodes.started(1).await
    }

    /// Starts one node with its own wall clock.
    pub async fn start_with_clock() -> Result<(Self, WallClock)> {
        let (nodes, clock) = Self::prepare_with_clock()?;
        Ok((nodes.started(1).await?, clock))
    }

    /// Prepares one node whose wall clock runs on from this time, in seconds since 1970, and does not start it.
    pub fn prepare_at(unix_s: i64) -> Result<Self> {
        let (nodes, clock) = Self::prepare_with_clock()?;
        clock.set(unix_s - time::OffsetDateTime::now_utc().unix_timestamp())?;
        Ok(nodes)
    }

    /// Prepares one node whose wall clock can be set, and does not start it.
    pub fn prepare_with_clock() -> Result<(Self, WallClock)> {
        let library = faketime::library();
        let library = library.context("libfaketime is missing: run make clients")?;
        let mut nodes = Self::prepare(1, &[])?;
        let clock = WallClock::new(nodes.folder().join("clock"))?;
        nodes.members[0].settings.extend(clock.environment(&library));
        Ok((nodes, clock))
    }

    /// Starts a cluster whose last node stores its data in `data`.
    pub async fn start_with_last_data(
        count: usize,
        data: &Path,
        layout: Option<Layout>,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let mut nodes = Self::prepare(count, settings)?;
        if let Some(layout) = layout {
            nodes.layout = layout;
        }
        nodes.set(count - 1, "node.data", &data.to_string_lossy());
        nodes.started(count).await
    }

    /// Starts the prepared nodes, creates a cluster and waits until it serves.
    pub async fn started(mut self, count: usize) -> Result<Self> {
        for index in 0..count {
            self.restart(index)?;
        }
        self.initialize(count).await?;
        self.until_ready().await;
        Ok(self)
    }

    /// Starts nodes without creating a cluster, and does not wait.
    pub fn start_without_cluster(count: usize) -> Result<Self> {
        let mut nodes = Self::prepare(count, &[])?;
        for index in 0..count {
            // The connections in a restored backup would stay for the whole grace period.
            nodes.set(index, "presence.reconnect_grace", "1s");
            nodes.restart(index)?;
        }
        Ok(nodes)
    }

    /// Starts one node whose store is on a file system of this size, such as `64m`. The test needs `namespaces`.
    pub async fn start_on_a_small_disk(size: &str, settings: &[(&str, &str)]) -> Result<Self> {
        let mut nodes = Self::prepare(1, settings)?;
        fs::create_dir_all(nodes.data(0).join("store"))?;
        nodes.set_disk(0, size);
        nodes.restart(0)?;
        nodes.initialize(1).await?;
        nodes.until_ready().await;
        Ok(nodes)
    }

    /// From its next start on, a node has a copy of its store on a file system of this size. The test needs `namespaces`.
    pub fn set_disk(&mut self, index: usize, size: &str) {
        self.members[index].disk = Some(size.to_owned());
    }

    /// The path of a node's store as the node itself sees it, because it may be on its own file system.
    pub fn store(&self, index: usize) -> Result<PathBuf> {
        let process = self.members[index].process.as_ref().context("the node does not run")?;
        let root = PathBuf::from(format!("/proc/{}/root", process.id()));
        Ok(root.join(self.data(index).join("store").strip_prefix("/")?))
    }

    fn prepare(count: usize, settings: &[(&str, &str)]) -> Result<Self> {
        Self::prepare_as(count, settings, Build::Current)
    }

    fn prepare_as(count: usize, settings: &[(&str, &str)], build: Build) -> Result<Self> {
        let folder = TempDir::with_prefix("drover-test-")?;
        let base = prepare_folder(folder.path(), count, build)?;
        let layout = Layout::usual(count, settings);
        let settings =
            ELECTIONS.iter().filter(|_| count > 1).chain([&NO_HUB_ALARMS]).chain(settings);
        let settings: Vec<_> = settings.map(|(key, value)| variable(key, value)).collect();
        let node = |number: usize| Node {
            home: folder.path().join(format!("node-{number}")),
            ports: base + (number - 1) as u16 * PORTS_A_NODE,
            amqps: base + count as u16 * PORTS_A_NODE + (number - 1) as u16,
            settings: settings.clone(),
            disk: None,
            open_files: None,
            build,
            process: None,
        };
        let members = (1..=count).map(node).collect();
        Ok(Self { layout, members, folder: Some(folder) })
    }

    async fn initialize(&self, count: usize) -> Result<()> {
        let token = self.members[0].home.join("data/admin.token");
        let token = until_ok("the first node's token", async || fs::read_to_string(&token)).await;
        let members = self.addresses(count).collect();
        let layout = (self.layout.shards, self.layout.groups);
        let admin =
            Admin::initialize(&self.ca(), self.grpc(0), token.trim(), members, layout).await?;
        self.keep_admin_key(&admin)
    }

    /// Number, peer address and admin address of the first nodes.
    fn addresses(&self, count: usize) -> impl Iterator<Item = (u32, String, String)> {
        (1..=count).map(|number| {
            let ports = self.ports(number - 1);
            (number as u32, format!("127.0.0.1:{}", ports + 4), format!("localhost:{}", ports + 2))
        })
    }

    /// The same nodes as arguments for `--member`.
    pub fn member_arguments(&self, count: usize) -> Vec<String> {
        let member = |(number, peer, admin)| format!("{number}={peer},{admin}");
        self.addresses(count).map(member).collect()
    }

    /// Stores the policy and key of a cluster that was not created by [`Nodes::start`].
    pub fn keep_admin_key(&self, key: &str) -> Result<()> {
        fs::write(self.folder().join("admin.key"), key).context("cannot keep the admin key")
    }

    /// The name and the key of a policy with all permissions.
    pub fn admin_key(&self) -> Result<String> {
        Ok(fs::read_to_string(self.folder().join("admin.key"))?)
    }

    /// Waits until every running node reports that it is ready.
    pub async fn until_ready(&self) {
        for (index, node) in self.members.iter().enumerate() {
            if node.process.is_some() {
                until_ok(&format!("node {} to be ready", index + 1), async || {
                    self.get(index, "/readyz").await
                })
                .await;
            }
        }
    }

    /// Fetches a page from a node's HTTP listener. Fails if the status is not 200.
    pub async fn get(&self, index: usize, path: &str) -> Result<String> {
        drover_chaos::http::get(self.http(index), path).await
    }

    /// A client of the admin API at one node, with every permission.
    pub fn admin(&self, index: usize) -> Result<Admin> {
        Admin::connect(&self.ca(), self.grpc(index), Some(&self.admin_key()?))
    }

    /// Arguments for `drover` to use one node with all permissions.
    pub fn cli_arguments(&self, index: usize) -> Result<Vec<String>> {
        let key = self.admin_key()?;
        let (policy, key) = key.trim().split_once(' ').context("policy and key")?;
        let host = HOST;
        let connection =
            format!("HostName={host};SharedAccessKeyName={policy};SharedAccessKey={key}");
        let mut arguments = self.endpoint_arguments(index);
        arguments.extend(["--connection-string".to_owned(), connection]);
        Ok(arguments)
    }

    /// Runs `drover` against one node, as an operator does, and returns its output.
    pub async fn drover(&self, index: usize, arguments: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new(program()?);
        command.env("DROVER_KEY_FILE", self.key_file());
        programs::run(command.args(arguments).args(self.cli_arguments(index)?)).await
    }

    /// TLS settings of a client that trusts the nodes, as devices do.
    pub fn tls(&self) -> Result<Tls> {
        Tls::new(&fs::read(self.ca())?, HOST)
    }

    /// Arguments for `drover` to reach one node, without credentials.
    pub fn endpoint_arguments(&self, index: usize) -> Vec<String> {
        let endpoint = format!("https://{}:{}", HOST, self.grpc(index).port());
        let ca = self.ca().display().to_string();
        ["--endpoint", &endpoint, "--ca", &ca].map(str::to_owned).into()
    }

    /// A client of the admin API without credentials.
    pub fn stranger(&self, index: usize) -> Result<Admin> {
        Admin::connect(&self.ca(), self.grpc(index), None)
    }

    /// Ends a node with SIGKILL.
    pub fn kill(&mut self, index: usize) -> Result<()> {
        let mut process = self.members[index].process.take().context("the node does not run")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    /// Whether a node's process has ended by itself.
    pub fn has_ended(&mut self, index: usize) -> bool {
        self.members[index]
            .process
            .as_mut()
            .is_none_or(|process| !matches!(process.try_wait(), Ok(None)))
    }

    /// Waits for a node to end by itself and returns its exit code.
    pub fn wait_for_end(&mut self, index: usize) -> Result<Option<i32>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let process = self.members[index].process.as_mut().context("the node does not run")?;
            // `wait` would close the standard input, which tells the node to stop.
            if let Some(status) = process.try_wait()? {
                self.members[index].process = None;
                return Ok(status.code());
            }
            ensure!(Instant::now() < deadline, "node {} has not ended in {PATIENCE:?}", index + 1);
            thread::sleep(PAUSE);
        }
    }

    /// Stops a node in an orderly way and returns its exit code.
    pub fn stop(&mut self, index: usize) -> Result<Option<i32>> {
        let process = self.members[index].process.as_mut().context("the node does not run")?;
        drop(process.stdin.take());
        self.wait_for_end(index)
    }

    /// Stops all nodes at the same time, in an orderly way.
    pub fn stop_all(&mut self) -> Result<()> {
        for process in self.members.iter_mut().filter_map(|node| node.process.as_mut()) {
            drop(process.stdin.take());
        }
        (0..self.members.len()).try_for_each(|index| self.wait_for_end(index).map(drop))
    }

    pub fn restart(&mut self, index: usize) -> Result<()> {
        let key_file = self.key_file();
        let node = &mut self.members[index];
        ensure!(node.process.is_none(), "node {} runs already", index + 1);
        let log = File::options().create(true).append(true).open(node.home.join("log"))?;
        let program = node.build.program()?;
        let mut command = match (&node.disk, node.open_files) {
            (Some(size), _) => {
                let mut mounting = mounting(size, &node.home.join("data/store"));
                mounting.arg(program);
                mounting
            }
            (None, Some(files)) => {
                let mut limiting = Command::new("prlimit");
                limiting.arg(format!("--nofile={files}:{files}")).arg(program);
                limiting
            }
            (None, None) => Command::new(program),
        };
        command.env("DROVER_LISTEN__AMQPS", loopback(node.amqps).to_string());
        let process = command
            .args([
                "node",
                "--stop-at-end-of-input",
                "--log-filter",
                "info,openraft=error,rumqttd=off",
                "--config",
            ])
            .arg(node.home.join("node.toml"))
            .env("DROVER_KEY_FILE", key_file)
            .envs(node.settings.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        node.process = Some(process);
        Ok(())
    }

    /// Starts a node with an empty folder that joins with a token. Returns its index.
    pub fn join(&mut self, token: &str) -> Result<usize> {
        self.join_as(token, Build::Current)
    }

    pub fn join_as(&mut self, token: &str, build: Build) -> Result<usize> {
        let index = self.members.len();
        let ports = ports::consecutive(PORTS_A_NODE + 1)?;
        let amqps = ports + PORTS_A_NODE;
        let home = self.folder().join(format!("joined-{index}"));
        fs::create_dir_all(&home)?;
        let listeners =
            ["mqtt", "mqtts", "grpc", "http", "peer", "https", "sql"].iter().zip(ports..);
        let listeners: Vec<String> = listeners
            .map(|(listener, port)| format!("{listener} = \"127.0.0.1:{port}\""))
            .collect();
        let config = format!(
            "[node]\ndata = \"{}\"\nadmin_address = \"localhost:{}\"\n\n\
             [tls]\ncertificate = \"{folder}/server.pem\"\nkey = \"{folder}/server.key\"\n\n\
             [listen]\n{}\n",
            home.join("data").display(),
            ports + 2,
            listeners.join("\n"),
            folder = self.folder().display(),
        );
        fs::write(home.join("node.toml"), config)?;
        let settings = vec![("DROVER_JOIN_TOKEN".to_owned(), token.to_owned())];
        let (disk, open_files, process) = (None, None, None);
        self.members.push(Node { home, ports, amqps, settings, disk, open_files, build, process });
        self.restart(index)?;
        Ok(index)
    }

    /// Starts a node again with a token, which it needs if it has lost its identity.
    pub fn join_again(&mut self, index: usize, token: &str) -> Result<()> {
        let token = ("DROVER_JOIN_TOKEN".to_owned(), token.to_owned());
        self.members[index].settings.push(token);
        self.restart(index)
    }

    /// Sets the program that a node runs from its next start on.
    pub fn set_build(&mut self, index: usize, build: Build) {
        self.members[index].build = build;
    }

    /// Sends SIGHUP to a node.
    pub fn hang_up(&self, index: usize) -> Result<()> {
        let process = self.members[index].process.as_ref().context("the node does not run")?;
        signal("HUP", process.id())
    }

    /// Pauses a node's process: its connections stay open, and it answers nothing.
    pub fn freeze(&self, index: usize) -> Result<()> {
        let process = self.members[index].process.as_ref().context("the node does not run")?;
        signal("STOP", process.id())
    }

    /// Lets a paused node continue.
    pub fn thaw(&self, index: usize) -> Result<()> {
        let process = self.members[index].process.as_ref().context("the node does not run")?;
        signal("CONT", process.id())
    }

    /// Gives a node a sixth of a CPU, in slices of 50 ms, until the result is dropped.
    pub fn starve(&self, index: usize) -> Result<Starving> {
        let process = self.members[index].process.as_ref().context("the node does not run")?;
        let node = process.id();
        let pieces = format!(
            "while kill -STOP {node} && sleep 0.25 && kill -CONT {node} && sleep 0.05; do :; done"
        );
        let pieces = Command::new("sh").arg("-c").arg(pieces).stderr(Stdio::null()).spawn()?;
        Ok(Starving { node, pieces })
    }

    /// Changes a key of a node's configuration from its next start on.
    pub fn set(&mut self, index: usize, key: &str, value: &str) {
        self.members[index].settings.push(variable(key, value));
    }

    /// Sets variables of the environment for the next start of a node.
    pub fn set_variables(&mut self, index: usize, variables: &[(String, String)]) {
        self.members[index].settings.extend_from_slice(variables);
    }

    /// The id of a node's child process, which is its SQL engine.
    pub fn engine(&self, index: usize) -> Option<u32> {
        // An engine that is ending has no command line any more.
        self.child(index, "")
    }

    /// The id of a node's child process that runs this subcommand.
    pub fn child(&self, index: usize, command: &str) -> Option<u32> {
        self.children(index, command)?.first().copied()
    }

    /// All such processes. `None`: the node does not run.
    pub fn children(&self, index: usize, command: &str) -> Option<Vec<u32>> {
        let parent = format!("\nPPid:\t{}\n", self.members[index].process.as_ref()?.id());
        let all = fs::read_dir("/proc").ok()?.flatten().filter_map(|process| {
            let status = fs::read_to_string(process.path().join("status")).ok()?;
            let line = || fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
            let is_meant = status.contains(&parent) && line().contains(command);
            process.file_name().to_str()?.parse().ok().filter(|_| is_meant)
        });
        Some(all.collect())
    }

    pub fn process_id(&self, index: usize) -> Result<u32> {
        Ok(self.members[index].process.as_ref().context("the node does not run")?.id())
    }

    /// The most memory that a node's process has had.
    pub fn peak_mib(&self, index: usize) -> Result<u64> {
        let id = self.process_id(index)?;
        let status = fs::read_to_string(format!("/proc/{id}/status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        Ok(kib.context("the node has ended")?.trim().parse::<u64>()? / 1_024)
    }

    /// The path of a node's configuration file.
    pub fn config(&self, index: usize) -> PathBuf {
        self.members[index].home.join("node.toml")
    }

    /// The data folder of a node.
    pub fn data(&self, index: usize) -> PathBuf {
        self.members[index].home.join("data")
    }

    /// What a node has logged so far.
    pub fn log(&self, index: usize) -> String {
        fs::read_to_string(self.members[index].home.join("log")).unwrap_or_default()
    }

    pub fn ca(&self) -> PathBuf {
        self.folder().join("ca.pem")
    }

    /// The key file of all nodes and their backups. Every cluster begins with the same key, so it can restore the backups of others.
    pub fn key_file(&self) -> PathBuf {
        self.folder().join(DEV_FILE)
    }

    pub fn mqtt(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index))
    }

    pub fn mqtts(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index) + 1)
    }

    pub fn grpc(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index) + 2)
    }

    pub fn http(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index) + 3)
    }

    pub fn https(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index) + 5)
    }

    pub fn sql(&self, index: usize) -> SocketAddr {
        loopback(self.ports(index) + 6)
    }

    pub fn amqps(&self, index: usize) -> SocketAddr {
        loopback(self.members[index].amqps)
    }

    pub fn folder(&self) -> &Path {
        self.folder.as_ref().map(TempDir::path).expect("it is taken on drop only")
    }

    fn ports(&self, index: usize) -> u16 {
        self.members[index].ports
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.members.iter_mut().filter_map(|node| node.process.as_mut()) {
            // An error means that it has already ended.
            process.kill().ok();
            process.wait().ok();
        }
        if let Some(folder) = self.folder.take().filter(|_| thread::panicking()) {
            eprintln!("the nodes' logs and data are kept in {}", folder.keep().display());
        }
    }
}

/// A node with too little CPU. Dropping this ends that.
#[derive(Debug)]
pub struct Starving {
    node: u32,
    pieces: Child,
}

impl Drop for Starving {
    fn drop(&mut self) {
        // Errors are fine: both processes may have ended already.
        let _ended = self.pieces.kill().and_then(|()| self.pieces.wait());
        let _continued = signal("CONT", self.node);
    }
}

/// A command prefix that mounts a file system of this size at `folder`, with a copy of its files. Only the program that is appended
/// to it sees the mount.
pub fn mounting(size: &str, folder: &Path) -> Command {
    // The working directory of the subshell remains the folder below the mount.
    let mount = format!(r#"mount -t tmpfs -o size={size} drover-test "$0""#);
    let script = format!(r#"(cd "$0" && {mount} && cp -a . "$0") && exec "$@""#);
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount", "sh", "-c", &script]).arg(folder);
    command
}

/// The credential of a node that joins with this token.
pub fn join_credential(token: &str) -> Result<String> {
    use base64::Engine as _;
    let body = token.strip_prefix("drover-join-1.").context("the prefix of a token")?;
    let bytes = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(body)?;
    let token: drover_proto::admin::JoinToken = prost::Message::decode(&*bytes)?;
    let secret: Vec<String> = token.secret.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("Join {}.{}", token.id, secret.concat()))
}

fn variable(key: &str, value: &str) -> (String, String) {
    (format!("DROVER_{}", key.to_uppercase().replace('.', "__")), value.to_owned())
}

/// Lets `drover dev` write certificates and configurations. Returns the first port.
fn prepare_folder(folder: &Path, count: usize, build: Build) -> Result<u16> {
    let base = ports::consecutive((PORTS_A_NODE + 1) * count as u16)?;
    fs::write(folder.join(DEV_FILE), hex::encode(ENCRYPTION_KEY))?;
    let made = Command::new(build.program()?)
        .args(["dev", "--prepare", "--nodes", &count.to_string(), "--ports", &base.to_string()])
        .arg("--data")
        .arg(folder)
        .output()?;
    ensure!(made.status.success(), "no folder: {}", String::from_utf8_lossy(&made.stderr));
    Ok(base)
}

impl Build {
    fn program(self) -> Result<PathBuf> {
        match self {
            Self::Current => program(),
            Self::Newer => built("examples/drover-newer"),
            Self::Earlier => {
                std::env::var_os("UPGRADE_FROM").map_or_else(program, |path| Ok(path.into()))
            }
        }
    }
}

/// The `drover` near this test's executable, where cargo puts it.
pub fn program() -> Result<PathBuf> {
    built("drover")
}

fn built(name: &str) -> Result<PathBuf> {
    let mut folder = std::env::current_exe()?;
    while folder.pop() {
        let program = folder.join(name);
        if program.is_file() {
            return Ok(program);
        }
        if folder.ends_with("debug") || folder.ends_with("release") {
            break;
        }
    }
    bail!("there is no built {name}: run make build first")
}
