//! Configuration of a node's cluster layers: every limit with its reason.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::audit;
use drover_core::ids::NodeId;
use drover_core::mailbox;
use drover_core::shard::retention::Retention;
use drover_core::source_limits::SourceLimit;
use tokio::runtime::Handle;

pub use crate::admission::rates::Rate;
use crate::artifacts;
use crate::clock::{Clock, SystemClock};
use crate::raft::groups::Timing;
use crate::raft::log_retention::LogRetention;
use crate::storage::series::segments::plan::Sealing;

/// What a node needs to start.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Config {
    pub node: NodeId,
    /// The program's version, shown to operators.
    pub version: String,
    pub timing: Timing,
    pub log_retention: LogRetention,
    pub limits: Limits,
    /// How long a message of a quiet sender may wait to share its log entry. Zero: nothing waits.
    pub commit_delay: Duration,
    /// Failure domains: the zones of the nodes that the configuration names, this one's among them if it has one.
    pub zones: BTreeMap<NodeId, String>,
    /// `None`: the members keep the addresses with which they joined.
    pub addresses: Option<Addresses>,
    /// Retention limits of streams. The leader of a shard plans by its own configuration.
    pub retention: Retention,
    /// Whether that age spares what an enabled route has not sent.
    pub age_waits_for_routes: bool,
    /// The part of the disk that all streams may take together, if `retention` has no limit by size. `None`: all of it.
    pub disk_percent: Option<u32>,
    /// Stricter limits for single sources.
    pub source_limits: Vec<SourceLimit>,
    /// Retention limits of the audit log.
    pub audit: audit::Limits,
    pub audit_age_waits_for_routes: bool,
    /// When old messages become segments.
    pub sealing: Sealing,
    /// The threads that serve devices. They also compare samples with the store. `None`: the cluster's own threads do that.
    pub device_threads: Option<Handle>,
    /// Threads with the priority of devices, for leader tasks and announcements. `None`: they run on the cluster's own.
    pub task_threads: Option<Handle>,
    /// Threads of low priority, for work that can wait. `None`: it runs on the cluster's own.
    pub background: Option<Handle>,
    pub commands: CommandSettings,
    /// How long the hub's own trouble must last to raise an alarm, at least a second. `None`: it raises none.
    pub alarm_delay: Option<Duration>,
    /// Whether a hub without backups raises an alarm.
    pub expects_backups: bool,
    /// A store that does not encrypt its secrets raises an alarm.
    pub expects_encryption: bool,
    /// The IANA name of the site's time zone.
    pub time_zone: String,
    pub artifacts: artifacts::Settings,
    /// Seed for random numbers. `None`: from the system.
    pub seed: Option<u64>,
    pub clock: Arc<dyn Clock>,
}

impl Config {
    /// The runtime for work that must not delay Raft (decision 116).
    pub(crate) fn task_runtime(&self) -> Handle {
        self.task_threads.clone().unwrap_or_else(Handle::current)
    }

    pub(crate) fn device_runtime(&self) -> Handle {
        self.device_threads.clone().unwrap_or_else(Handle::current)
    }

    /// Defaults for everything but the node.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            timing: Timing::default(),
            // A follower that lags by more entries, some minutes of a busy shard, gets a snapshot.
            log_retention: LogRetention::default(),
            limits: Limits::default(),
            commit_delay: Duration::from_millis(50),
            zones: BTreeMap::new(),
            addresses: None,
            retention: Retention { age_ms_max: Some(400 * 24 * 3_600_000), bytes_max: None },
            age_waits_for_routes: false,
            disk_percent: None,
            source_limits: Vec::new(),
            audit: audit::Limits::default(),
            audit_age_waits_for_routes: false,
            sealing: Sealing::default(),
            device_threads: None,
            task_threads: None,
            background: None,
            commands: CommandSettings::default(),
            alarm_delay: None,
            expects_backups: false,
            expects_encryption: false,
            time_zone: "UTC".to_owned(),
            artifacts: artifacts::Settings::default(),
            seed: None,
            clock: Arc::new(SystemClock),
        }
    }
}

/// What the node's settings say about addresses. Each is `host:port`.
#[derive(Debug, Clone)]
pub struct Addresses {
    /// This node's peer address. `None`: the seed that leads to this node.
    pub peer: Option<String>,
    /// Replaces the peer address of a node without peers and seeds, if the recorded one no longer leads to it.
    pub default: Option<String>,
    /// This node's admin address. `None`: after a move, the new host with `admin_port`.
    pub admin: Option<String>,
    pub admin_port: u16,
    /// Peer addresses at which any member may listen.
    pub seeds: Vec<String>,
}

/// How much may wait, and for how long.
#[derive(Debug, Clone)]
pub struct Limits {
    /// How long a request may take, elections and retries included.
    pub deadline: Duration,
    /// Requests that a node has admitted and not answered. Each costs a task's worth of memory.
    pub node_requests_max: usize,
    /// Bytes of those requests: bounds the memory that a flood of large messages takes.
    pub node_bytes_max: usize,
    /// Requests that wait for one group of shards: about a second of its throughput. No shard gets all of them.
    pub group_requests_max: usize,
    /// Requests that wait for one device: a flooding device is refused before it slows down its shard.
    pub device_requests_max: usize,
    /// Calls of one group's devices that wait for their answers, which may take minutes.
    pub group_calls_max: usize,
    /// Waiting calls of one device. Fewer than a connection's queue holds, so that they leave room in it.
    pub device_calls_max: u32,
    /// Changes in one log entry. More would only make each wait longer for its answer.
    pub entry_changes_max: usize,
    /// Bytes of one log entry: an append to a follower must fit into a heartbeat interval.
    pub entry_bytes_max: usize,
    /// How long the idle actor of a disconnected device stays.
    pub idle: Duration,
    /// How often a node repeats the list of its open sessions to the leaders.
    pub announce_interval: Duration,
    /// A node that is silent for so long is gone, and its connections have ended.
    pub gone_after: Duration,
    /// How long a device has to replace a connection that the hub has lost.
    pub reconnect_grace: Duration,
    /// How long deleted devices and routes can be undeleted.
    pub deleted_age: Duration,
    /// How often a leader looks for messages to drop, and each replica for messages to seal.
    pub retention_interval: Duration,
    /// How often shard leaders are asked for their load, to spread leaders.
    pub balance_interval: Duration,
    /// A group that writes more than this to its log for six such intervals is split. Each entry counts a kilobyte more than its size.
    pub split_bytes_per_second: u64,
    /// Live messages that are queued for one reader.
    pub live_queue: usize,
    /// Sessions per second that a drained node ends.
    pub drained_sessions_per_second: usize,
    /// Reads from peers that wait at this node for a first message. Each is a task.
    pub waiting_reads_max: usize,
    /// Rate limit for messages of a device. `None`: no limit.
    pub device_messages: Option<Rate>,
    /// Rate limit for bytes of a device's messages, so that large messages do not fill its shard's stream. `None`: no limit.
    pub device_bytes: Option<Rate>,
    /// Rate limit for requests of a policy, a user or an MQTT user. `None`: no limit.
    pub back_end_requests: Option<Rate>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(10),
            node_requests_max: 50_000,
            node_bytes_max: 256 * 1024 * 1024,
            group_requests_max: 16_384,
            device_requests_max: 256,
            group_calls_max: 4096,
            device_calls_max: 16,
            entry_changes_max: 4096,
            entry_bytes_max: 1024 * 1024,
            idle: Duration::from_secs(30),
            announce_interval: Duration::from_mins(1),
            gone_after: Duration::from_secs(5),
            reconnect_grace: Duration::ZERO,
            deleted_age: Duration::from_hours(7 * 24),
            retention_interval: Duration::from_secs(10),
            split_bytes_per_second: 16 * 1024 * 1024,
            balance_interval: Duration::from_secs(10),
            live_queue: 1024,
            drained_sessions_per_second: 100,
            waiting_reads_max: 4096,
            device_messages: None,
            device_bytes: None,
            back_end_requests: None,
        }
    }
}

/// Settings for commands that are sent at this node. Each command carries them.
#[derive(Debug, Clone, Copy)]
pub struct CommandSettings {
    pub limits: mailbox::Limits,
    /// Time to live of a command whose sender names none.
    pub ttl_ms: u64,
    /// How long a shard keeps feedback, and how many records of it.
    pub feedback_ms_max: u64,
    pub feedback_records_max: u64,
}

impl Default for CommandSettings {
    /// Azure IoT Hub's values, where it has any (Azure IoT Hub: device twins).
    fn default() -> Self {
        const HOUR_MS: u64 = 3_600_000;
        Self {
            limits: mailbox::Limits {
                depth_max: 50,
                // Enough for a full mailbox of the largest commands.
                mailbox_bytes_max: 50 * 64 * 1024,
                command_bytes_max: 64 * 1024,
                ttl_ms_max: 48 * HOUR_MS,
                lock_ms: 60_000,
                deliveries_max: 10,
                ended_max: 50,
                ended_ms: 48 * HOUR_MS,
            },
            ttl_ms: HOUR_MS,
            feedback_ms_max: 48 * HOUR_MS,
            // About 100 MB of disk.
            feedback_records_max: 1_000_000,
        }
    }
}
