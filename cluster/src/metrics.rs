//! The metrics of this crate: a name and a sentence each. Those of routes and rules are in `consumers::metrics`.

use std::time::Duration;

use drover_core::alarm::{Alarm, Response, Step};
use drover_core::firmware::action::ActionState;
use drover_core::firmware::state::Status;
use drover_core::ids::LogTime;
use drover_core::mailbox::FinalStatus;
use metrics::{Counter, Gauge};
use metrics::{counter, gauge, histogram};

crate::declare_metrics! {
    /// How long one fsync of the store's log took.
    const STORAGE_FSYNC_SECONDS: Histogram = "drover_storage_fsync_seconds";
    /// Requests, of all groups, that one fsync has answered.
    const STORAGE_SYNC_BATCH_SIZE: Histogram = "drover_storage_sync_batch_size";
    /// Failures after which the store answers nothing more.
    const STORAGE_FAILURES: Counter = "drover_storage_failures_total";
    /// Free space of the disk that holds the data folder.
    pub(crate) const STORAGE_FREE_BYTES: Measured = "drover_storage_free_bytes";
    /// Size of the disk that holds the data folder.
    pub(crate) const STORAGE_DISK_BYTES: Measured = "drover_storage_disk_bytes";
    /// Size of RocksDB's table files.
    pub(crate) const STORAGE_TABLE_BYTES: Measured = "drover_storage_table_bytes";
    /// Memory for data that is not in a table file yet.
    pub(crate) const STORAGE_MEMTABLE_BYTES: Measured = "drover_storage_memtable_bytes";
    /// Estimate of the bytes that compaction has yet to rewrite.
    pub(crate) const STORAGE_COMPACTION_PENDING_BYTES: Measured = "drover_storage_compaction_pending_bytes";
    /// Compactions in progress.
    pub(crate) const STORAGE_COMPACTIONS_RUNNING: Measured = "drover_storage_compactions_running";
    /// 1 while RocksDB slows down or stops writes, until compaction has caught up.
    pub(crate) const STORAGE_WRITE_STALLED: Measured = "drover_storage_write_stalled";
    /// Messages that were put into segments.
    const SEALED_MESSAGES: Counter = "drover_storage_sealed_messages_total";
    /// Size of the segments that were written.
    const SEALED_BYTES: Counter = "drover_storage_sealed_bytes_total";
    /// Files of history that the manifests of this node's replicas name.
    const HISTORY_FILES: Gauge = "drover_history_files";
    /// Size of those files.
    const HISTORY_BYTES: Gauge = "drover_history_bytes";
    /// Size of the files of history that this node has yet to fetch.
    const HISTORY_MISSING_BYTES: Gauge = "drover_history_missing_bytes";
    /// Files of the shards that this node leads which no reachable node has, up to 100.
    const HISTORY_LOST_FILES: Gauge = "drover_history_lost_files";
    /// Bytes of history that this node has fetched from other nodes.
    const HISTORY_FETCHED_BYTES: Counter = "drover_history_fetched_bytes_total";
    /// Files of history that failed a check and were set aside.
    const HISTORY_DAMAGED_FILES: Counter = "drover_history_damaged_files_total";
    /// Bytes of artifacts that this node has fetched from other nodes or from the bucket.
    const ARTIFACT_FETCHED_BYTES: Counter = "drover_artifacts_fetched_bytes_total";
    /// Files of artifacts that did not match their SHA-256 and were removed.
    const ARTIFACT_DAMAGED_FILES: Counter = "drover_artifacts_damaged_files_total";
    /// Artifacts that firmware names and whose last repair at this node has failed.
    const ARTIFACTS_INCOMPLETE: Gauge = "drover_artifacts_incomplete";
    /// Deleted devices and routes that were dropped before they expired, because there were too many.
    const EVICTED_DELETIONS: Counter = "drover_storage_evicted_deletions_total";
    /// From proposing an entry until it is committed and applied on this node.
    const PROPOSE_SECONDS: Histogram = "drover_raft_propose_seconds";
    /// Changes of a group's leader, as this node saw them.
    const LEADER_CHANGES: Counter = "drover_raft_leader_changes_total";
    /// Groups that were stopped because they failed.
    const GROUPS_STOPPED: Counter = "drover_raft_groups_stopped_total";
    /// Groups that this node leads.
    const LED_GROUPS: Gauge = "drover_raft_led_groups";
    /// Groups with a replica here that have no leader, as far as this node can tell.
    const LEADERLESS_GROUPS: Gauge = "drover_raft_leaderless_groups";
    /// Log entries that the replica which is furthest behind lacks, of all groups led here.
    const REPLICA_LAG: Gauge = "drover_raft_replica_lag_entries";
    /// Replicas of groups led here that have acknowledged nothing since this node leads.
    const SILENT_REPLICAS: Gauge = "drover_raft_silent_replicas";
    /// Frames written to peers.
    const PEER_FRAMES_SENT: Counter = "drover_raft_peer_frames_sent_total";
    /// Messages in the frames written to peers.
    const PEER_ENVELOPES_SENT: Counter = "drover_raft_peer_envelopes_sent_total";
    /// Frames of requests read from peers.
    const PEER_FRAMES_RECEIVED: Counter = "drover_raft_peer_frames_received_total";
    /// Messages in the frames of requests read from peers.
    const PEER_ENVELOPES_RECEIVED: Counter = "drover_raft_peer_envelopes_received_total";
    /// Messages without an answer that were dropped because a peer, or a queue, could not take them.
    const PEER_MESSAGES_DROPPED: Counter = "drover_raft_peer_messages_dropped_total";
    /// Keys and values in snapshots that were sent, for moves, for followers that were away and for backups.
    const SNAPSHOT_BYTES_SENT: Counter = "drover_raft_snapshot_bytes_sent_total";
    /// Connections that this node holds.
    const SESSIONS: Gauge = "drover_actors_sessions";
    /// Device actors of this node.
    const ACTIVE_DEVICES: Gauge = "drover_actors_active_devices";
    /// Changes that were proposed in one entry.
    const ENTRY_CHANGES: Histogram = "drover_actors_entry_changes";
    /// Size of a proposed entry.
    const ENTRY_BYTES: Histogram = "drover_actors_entry_bytes";
    /// From gathering an entry until its outcomes were there.
    const COMMIT_SECONDS: Histogram = "drover_actors_commit_seconds";
    /// Requests that were refused before they entered the log, by reason.
    const REFUSED: Counter = "drover_actors_refused_total" by "reason" in REFUSALS;
    /// Requests that were sent on to the leader of their group.
    const FORWARDED: Counter = "drover_actors_forwarded_total";
    /// Searches for repeats that reached a limit or lacked a file. A resent sample may then count twice.
    const SEARCHES_GIVEN_UP: Counter = "drover_actors_duplicate_searches_given_up_total";
    /// Messages that this node read back from its store for live readers, here or at peers. None while nobody tails telemetry.
    const LIVE_READ: Counter = "drover_actors_live_read_messages_total";
    /// Live events that were dropped because a reader was slow.
    const LIVE_MISSED: Counter = "drover_actors_live_missed_total";
    /// Answers to calls that nobody waited for: too late, repeated, or of a connection that had ended.
    const CALL_REPORTS_IGNORED: Counter = "drover_actors_call_reports_ignored_total";
    /// Changes of alarms in shards led here, by step.
    const ALARM_CHANGES: Counter = "drover_alarms_changes_total" by "step" in Step::ALL.map(Step::name);
    /// Automatic commands and twin changes in shards led here, by result.
    const ALARM_ACTIONS: Counter = "drover_alarms_actions_total" by "result" in ["done", "over_budget", "halted", "refused"];
    /// Firmware updates and rollbacks of devices in shards led here that have entered a state, by state.
    const FIRMWARE_ACTIONS: Counter = "drover_firmware_actions_total" by "state" in ActionState::ALL.map(ActionState::name);
    /// Campaigns of the whole cluster, by status. Every node reports the same numbers.
    const CAMPAIGNS: Gauge = "drover_firmware_campaigns" by "status" in Status::ALL.map(Status::name);
    /// Campaigns that this node has stopped or paused: for failures, for the gate, or because no device fits.
    const CAMPAIGNS_STOPPED: Counter = "drover_firmware_campaign_stops_total";
    /// Commands that mailboxes of shards led here have taken in.
    const COMMANDS_QUEUED: Counter = "drover_actors_commands_queued_total";
    /// Commands of shards led here that were sent to connections, repeats included.
    const COMMANDS_DELIVERED: Counter = "drover_actors_commands_delivered_total";
    /// Commands of shards led here that have ended, by ending: completed, expired, dead and others.
    const COMMANDS_ENDED: Counter = "drover_actors_commands_ended_total" by "status" in FinalStatus::ALL.map(name_of);
    /// Commands that waited in a mailbox when one more had come.
    const MAILBOX_DEPTH: Histogram = "drover_actors_mailbox_depth";
    /// Actors that failed and were restarted, by kind.
    const RESTARTED: Counter = "drover_actors_restarted_total" by "kind" in ["device", "shard"];
    /// Connections that got a place, by port.
    const ADMISSION_ACCEPTED: Counter = "drover_admission_accepted_total" by "port" in PORTS;
    /// Connections that were closed at once because no place was free, by port.
    const ADMISSION_REJECTED: Counter = "drover_admission_rejected_total" by "port" in PORTS;
    /// Connections that had proved nothing and were closed for a newer one, by port.
    const ADMISSION_REPLACED: Counter = "drover_admission_replaced_total" by "port" in PORTS;
    /// How long the requests of devices wait at this node for a thread or for their turn. Above a second, the node is overloaded.
    const QUEUE_DELAY: Gauge = "drover_admission_queue_delay_seconds";
    /// Connections of devices that ended unread because the node was busy.
    const ADMISSION_SHED: Counter = "drover_admission_shed_total";
    /// Requests that exceeded their identity's share or rate, or found the pool full, by pool.
    const POOL_REFUSED: Counter = "drover_pool_refused_total";
    /// Connections that have not proved who they are, by port.
    const ADMISSION_UNAUTHENTICATED: Measured = "drover_admission_unauthenticated";
    /// Connections that have proved who they are, by port.
    const ADMISSION_AUTHENTICATED: Measured = "drover_admission_authenticated";
    /// How far this node's clock is ahead of the time on which the members' clocks agree.
    const CLOCK_OFFSET: Gauge = "drover_actors_clock_offset_seconds";
}

/// Reasons for refusing a request before it enters the log.
const REFUSALS: [&str; 3] = ["busy", "rate_limited", "disk_full"];

/// The ports with admission control.
const PORTS: [&str; 4] = ["devices", "api", "peers", "observers"];

#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
pub(crate) fn fsynced(took: Duration, requests: usize) {
    histogram!(STORAGE_FSYNC_SECONDS).record(took);
    histogram!(STORAGE_SYNC_BATCH_SIZE).record(requests as f64);
}

/// A mailbox has taken a command in, or commands of it have ended. `waiting` is what it holds now.
pub(crate) fn mailbox_moved(queued: bool, endings: &[FinalStatus], waiting: u32) {
    if queued {
        counter!(COMMANDS_QUEUED).increment(1);
        histogram!(MAILBOX_DEPTH).record(waiting);
    }
    for ending in endings {
        counter!(COMMANDS_ENDED, "status" => name_of(*ending)).increment(1);
    }
}

fn name_of(ending: FinalStatus) -> &'static str {
    match ending {
        FinalStatus::Completed => "completed",
        FinalStatus::Rejected => "rejected",
        FinalStatus::Expired => "expired",
        FinalStatus::DeliveryCountExceeded => "dead",
        FinalStatus::Purged => "purged",
        FinalStatus::Cancelled => "cancelled",
        FinalStatus::Superseded => "superseded",
    }
}

pub(crate) fn commands_delivered(count: usize) {
    counter!(COMMANDS_DELIVERED).increment(count as u64);
}

#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53 bytes, which is 8192 TiB")]
pub(crate) fn set(name: &'static str, value: u64) {
    gauge!(name).set(value as f64);
}

pub(crate) fn sealed(messages: u64, file_bytes: u64) {
    counter!(SEALED_MESSAGES).increment(messages);
    counter!(SEALED_BYTES).increment(file_bytes);
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a double")]
pub(crate) fn history(summary: &crate::wire::history::HistorySummary) {
    gauge!(HISTORY_FILES).set(summary.files as f64);
    gauge!(HISTORY_BYTES).set(summary.bytes as f64);
    gauge!(HISTORY_MISSING_BYTES).set(summary.missing_bytes as f64);
    gauge!(HISTORY_LOST_FILES).set(summary.lost.len() as f64);
}

pub(crate) fn history_fetched(bytes: usize) {
    counter!(HISTORY_FETCHED_BYTES).increment(bytes as u64);
}

pub(crate) fn history_file_damaged() {
    counter!(HISTORY_DAMAGED_FILES).increment(1);
}

pub(crate) fn artifact_fetched(bytes: usize) {
    counter!(ARTIFACT_FETCHED_BYTES).increment(bytes as u64);
}

pub(crate) fn artifact_file_damaged() {
    counter!(ARTIFACT_DAMAGED_FILES).increment(1);
}

pub(crate) fn artifacts_incomplete(count: u32) {
    gauge!(ARTIFACTS_INCOMPLETE).set(count);
}

pub(crate) fn storage_failed() {
    counter!(STORAGE_FAILURES).increment(1);
}

pub(crate) fn proposed(after: Duration) {
    histogram!(PROPOSE_SECONDS).record(after);
}

pub(crate) fn leader_changed() {
    counter!(LEADER_CHANGES).increment(1);
}

pub(crate) fn group_stopped() {
    counter!(GROUPS_STOPPED).increment(1);
}

/// Replication lag over all groups on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Lag {
    /// The other figures, except the next one, are about these groups.
    pub(crate) led_groups: usize,
    /// Groups that cannot be written to, or whose leader this node cannot reach.
    pub(crate) leaderless_groups: usize,
    /// How many entries the slowest replica lacks.
    pub(crate) entries_max: u64,
    pub(crate) silent_replicas: usize,
}

#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
pub(crate) fn raft_lag(lag: Lag) {
    gauge!(LED_GROUPS).set(lag.led_groups as f64);
    gauge!(LEADERLESS_GROUPS).set(lag.leaderless_groups as f64);
    gauge!(REPLICA_LAG).set(lag.entries_max as f64);
    gauge!(SILENT_REPLICAS).set(lag.silent_replicas as f64);
}

pub(crate) fn peer_frame_sent(envelopes: usize) {
    counter!(PEER_FRAMES_SENT).increment(1);
    counter!(PEER_ENVELOPES_SENT).increment(envelopes as u64);
}

pub(crate) fn peer_frame_received(envelopes: usize) {
    counter!(PEER_FRAMES_RECEIVED).increment(1);
    counter!(PEER_ENVELOPES_RECEIVED).increment(envelopes as u64);
}

pub(crate) fn peer_message_dropped() {
    counter!(PEER_MESSAGES_DROPPED).increment(1);
}

pub(crate) fn snapshot_sent(bytes: usize) {
    counter!(SNAPSHOT_BYTES_SENT).increment(bytes as u64);
}

#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
pub(crate) fn sessions(count: usize) {
    gauge!(SESSIONS).set(count as f64);
}

/// Counts a device actor for as long as it lives.
#[derive(Debug)]
pub(crate) struct ActiveDevice(());

impl ActiveDevice {
    pub(crate) fn enter() -> Self {
        gauge!(ACTIVE_DEVICES).increment(1.0);
        Self(())
    }
}

impl Drop for ActiveDevice {
    fn drop(&mut self) {
        gauge!(ACTIVE_DEVICES).decrement(1.0);
    }
}

#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
pub(crate) fn entry_proposed(changes: usize, bytes: usize) {
    histogram!(ENTRY_CHANGES).record(changes as f64);
    histogram!(ENTRY_BYTES).record(bytes as f64);
}

pub(crate) fn entry_committed(after: Duration) {
    histogram!(COMMIT_SECONDS).record(after);
}

/// `reason` is one of [`REFUSALS`].
pub(crate) fn refused(reason: &'static str) {
    counter!(REFUSED, "reason" => reason).increment(1);
}

pub(crate) fn queue_delay(delay: Duration) {
    gauge!(QUEUE_DELAY).set(delay.as_secs_f64());
}

pub(crate) fn connection_shed() {
    counter!(ADMISSION_SHED).increment(1);
}

pub(crate) fn pool_refused(pool: &'static str) {
    counter!(POOL_REFUSED, "pool" => pool).increment(1);
}

pub(crate) fn evicted_deletions(count: usize) {
    counter!(EVICTED_DELETIONS).increment(count as u64);
}

pub(crate) fn forwarded() {
    counter!(FORWARDED).increment(1);
}

pub(crate) fn search_given_up() {
    counter!(SEARCHES_GIVEN_UP).increment(1);
}

pub(crate) fn live_read(messages: usize) {
    counter!(LIVE_READ).increment(messages as u64);
}

pub(crate) fn action_changed(state: ActionState) {
    counter!(FIRMWARE_ACTIONS, "state" => state.name()).increment(1);
}

pub(crate) fn campaigns(statuses: &[Status]) {
    for status in Status::ALL {
        let count = statuses.iter().filter(|other| **other == status).count();
        gauge!(CAMPAIGNS, "status" => status.name()).set(count as u32);
    }
}

pub(crate) fn campaign_stopped() {
    counter!(CAMPAIGNS_STOPPED).increment(1);
}

pub(crate) fn alarm_changed(step: Step, alarm: &Alarm, at: LogTime) {
    counter!(ALARM_CHANGES, "step" => step.name()).increment(1);
    let result = match alarm.response {
        Response::None | Response::Waiting | Response::Skipped => return,
        Response::Done => "done",
        Response::OverBudget => "over_budget",
        Response::Halted => "halted",
        Response::Refused(_) => "refused",
    };
    // The rule does not act again when a suppressed alarm is raised.
    let has_acted = match alarm.late {
        None => matches!(step, Step::Raised | Step::Suppressed) && alarm.raised == at,
        Some(late) => step == Step::Updated && late.acted == Some(at),
    };
    if has_acted {
        counter!(ALARM_ACTIONS, "result" => result).increment(1);
    }
}

pub(crate) fn live_missed(count: u64) {
    counter!(LIVE_MISSED).increment(count);
}

pub(crate) fn call_report_ignored() {
    counter!(CALL_REPORTS_IGNORED).increment(1);
}

#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
pub(crate) fn clock_offset(offset_ms: i64) {
    gauge!(CLOCK_OFFSET).set(offset_ms as f64 / 1_000.0);
}

pub(crate) fn device_restarted() {
    counter!(RESTARTED, "kind" => "device").increment(1);
}

pub(crate) fn shard_restarted() {
    counter!(RESTARTED, "kind" => "shard").increment(1);
}

/// Metrics of a port's connection limiter, looked up once.
#[derive(Debug)]
pub(crate) struct AdmissionMeters {
    pub(crate) accepted: Counter,
    pub(crate) rejected: Counter,
    pub(crate) replaced: Counter,
    unauthenticated: Gauge,
    authenticated: Gauge,
}

impl AdmissionMeters {
    pub(crate) fn new(port: &'static str) -> Self {
        Self {
            accepted: counter!(ADMISSION_ACCEPTED, "port" => port),
            rejected: counter!(ADMISSION_REJECTED, "port" => port),
            replaced: counter!(ADMISSION_REPLACED, "port" => port),
            unauthenticated: gauge!(ADMISSION_UNAUTHENTICATED, "port" => port),
            authenticated: gauge!(ADMISSION_AUTHENTICATED, "port" => port),
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52")]
    pub(crate) fn note(&self, unauthenticated: usize, authenticated: usize) {
        self.unauthenticated.set(unauthenticated as f64);
        self.authenticated.set(authenticated as f64);
    }
}
