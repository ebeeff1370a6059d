//! Checks the values of a configuration against their ranges and against each other.

use drover_core::ids::ShardCount;
use drover_core::message::Source;

use super::{Backup, Cluster, Config, ConfigDuration, Monitoring, Sql, split_address};

/// The longest list of members. The meta group and the status pages are designed for this many.
const PEERS_MAX: usize = 64;

/// A throttled connection is closed after half a minute. At this rate, a request of twice the largest message still
/// gets through in that time.
const DEVICE_BYTES_PER_SECOND_MIN: u64 = 32 * 1024;

impl Backup {
    fn problem(&self) -> Option<String> {
        let starts = ["/", "file:///", "s3://", "az://", "gs://"];
        let problem = if self.url.is_empty() {
            return None;
        } else if !starts.iter().any(|start| self.url.starts_with(start)) {
            "backup.url must be /folder, s3://bucket/folder, az://container/folder or gs://bucket/folder"
        } else if !(1_000..=ConfigDuration::days(365).as_millis()).contains(&self.every.as_millis())
        {
            "backup.every must be between 1s and 365d"
        } else if self.offset.as_millis() >= self.every.as_millis() {
            "backup.offset must be shorter than backup.every"
        } else if self.keep == 0 {
            "backup.keep must be at least 1"
        } else if self.key_file.as_os_str().is_empty() != self.unencrypted {
            "backup.url needs either backup.key_file, of which you keep a copy elsewhere, or backup.unencrypted = true"
        } else {
            return None;
        };
        Some(problem.to_owned())
    }
}

impl Monitoring {
    fn problem(&self) -> Option<String> {
        let is_web = |url: url::Url| matches!(url.scheme(), "http" | "https");
        let problem = if !matches!(self.alarm_delay.as_millis(), 0 | 1_000..=3_600_000) {
            "monitoring.alarm_delay must be between 1s and 1h, or 0s for no alarms"
        } else if !(1_000..=86_400_000).contains(&self.heartbeat_interval.as_millis()) {
            "monitoring.heartbeat_interval must be between 1s and 1d"
        } else if self.heartbeat_url.is_empty() {
            return None;
        } else if !self.heartbeat_url.parse().is_ok_and(is_web) {
            "monitoring.heartbeat_url must be an https:// or http:// URL"
        } else if self.alarm_delay.as_millis() == 0 {
            "monitoring.heartbeat_url needs the hub's alarms: set monitoring.alarm_delay"
        } else {
            return None;
        };
        Some(problem.to_owned())
    }
}

impl Config {
    fn key_file_problem(&self) -> Option<String> {
        let file = std::path::absolute(&self.storage.key_file).ok()?;
        let problem = "storage.key_file is inside node.data, so each copy of the data would include its key: choose another folder";
        file.starts_with(std::path::absolute(&self.node.data).ok()?).then(|| problem.to_owned())
    }

    /// Problems that the single values do not show. Each text names the key and what to write instead.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = self.limit_problems();
        problems.extend(self.sql_problems());
        problems
            .extend(self.acme.problem(self.listen.https).into_iter().chain(self.backup.problem()));
        problems.extend(self.monitoring.problem());
        problems.extend(self.command_problems().into_iter().chain(self.api.problem()));
        if !(60_000..=ConfigDuration::days(1).as_millis()).contains(&self.uploads.time.as_millis())
        {
            problems.push("uploads.time must be between 1m and 1d".to_owned());
        }
        if !(600_000..=ConfigDuration::days(30).as_millis())
            .contains(&self.firmware.grace.as_millis())
        {
            problems.push("firmware.grace must be between 10m and 30d".to_owned());
        }
        if !(1_000..=1_800_000).contains(&self.amqp.idle_timeout.as_millis()) {
            problems.push("amqp.idle_timeout must be between 1s and 30m".to_owned());
        }
        if !(512..=16_384).contains(&self.tls.record_bytes) {
            problems.push("tls.record_bytes must be between 512 and 16384".to_owned());
        }
        problems.extend(self.download_problems());
        problems.extend(self.peer_problems());
        problems.extend(self.cluster_problems());
        if self.node.number == 0 {
            problems.push("node.number is 0: number the nodes from 1".to_owned());
        }
        // With 0, which means "no limit" elsewhere, the log would be deleted.
        if self.audit.bytes.bytes() < 1 << 20 || self.audit.age.as_millis() < 3_600_000 {
            problems.push("audit.bytes must be at least 1 MiB, and audit.age 1 hour".to_owned());
        }
        problems.extend(self.retention_problems());
        problems.extend(self.key_file_problem().into_iter().chain(self.node.public_url_problem()));
        // Flow control would take a longer wait at the leader for load.
        if self.storage.commit_delay.as_millis() > 200 {
            problems.push("storage.commit_delay must be between 0s and 200ms".to_owned());
        }
        let span = self.storage.segment_span.as_millis();
        if span == 0 || !ConfigDuration::days(1).as_millis().is_multiple_of(span) {
            problems
                .push("storage.segment_span does not divide a day: write 1h, 15m or 1d".to_owned());
        }
        let is_named = |c: char| c.is_ascii_alphanumeric() || "/_+-".contains(c);
        if self.node.time_zone.is_empty() || !self.node.time_zone.chars().all(is_named) {
            problems.push(
                "node.time_zone is no name of a time zone: write one such as Europe/Zurich"
                    .to_owned(),
            );
        }
        let raft = &self.raft;
        if raft.election_min.as_millis() < 2 * raft.heartbeat.as_millis() {
            problems.push(
                "raft.election_min is less than two heartbeats: one late packet would start an election"
                    .to_owned(),
            );
        }
        if raft.election_min.as_millis() < 200 {
            problems.push("raft.election_min is less than 200ms: reads could be stale".to_owned());
        }
        if raft.election_max.as_millis() <= raft.election_min.as_millis() {
            problems.push(
                "raft.election_max is not above raft.election_min: nodes would campaign together"
                    .to_owned(),
            );
        }
        problems
    }

    fn retention_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !(1..=90).contains(&self.retention.disk_percent) {
            problems.push("retention.disk_percent must be between 1 and 90".to_owned());
        }
        if self.retention.rollups_percent == 0 {
            problems.push("retention.rollups_percent must be at least 1".to_owned());
        }
        let (messages, rollups) = (self.retention.disk_percent, self.retention.rollups_percent);
        let rollups_max = 95 * 100 / messages.clamp(1, 90) - 100;
        if self.retention.bytes.bytes() == 0 && rollups > rollups_max {
            problems.push(format!(
                "messages and rollups together would take over 95% of the disk: lower \
                 retention.disk_percent, or set retention.rollups_percent to at most {rollups_max}"
            ));
        }
        let sources = Source::ALL.map(Source::name);
        for name in self.retention.sources.keys().filter(|name| !sources.contains(&name.as_str())) {
            let known = sources.join(", ");
            problems
                .push(format!("retention.sources.{name}: there is no such source, only {known}"));
        }
        problems
    }

    fn limit_problems(&self) -> Vec<String> {
        let limits = &self.limits;
        let counts = [
            ("connections", limits.connections),
            ("connections_per_device", limits.connections_per_device),
            ("handshakes", limits.handshakes),
            ("window_messages", limits.window_messages),
            ("requests", limits.requests),
            ("requests_per_shard", limits.requests_per_shard),
            ("requests_per_device", limits.requests_per_device),
            ("drained_sessions_per_second", limits.drained_sessions_per_second),
            ("grpc_connections", limits.grpc_connections),
            ("grpc_requests", limits.grpc_requests),
        ];
        let mut problems: Vec<String> = counts
            .into_iter()
            .filter(|(_, count)| *count == 0)
            .map(|(key, _)| format!("limits.{key} is 0: nothing could be served, use 1 or more"))
            .collect();
        if limits.window.bytes() == 0 || limits.request_bytes.bytes() == 0 {
            problems.push("limits.window and limits.request_bytes must be above 0".to_owned());
        }
        if (1..DEVICE_BYTES_PER_SECOND_MIN).contains(&limits.device_bytes_per_second.bytes()) {
            problems.push(
                "limits.device_bytes_per_second is too low: a device with large messages would lose its connection over and \
                 over; use 32KiB or more, or 0 for no limit"
                    .to_owned(),
            );
        }
        let spans = [
            ("limits.handshake_timeout", limits.handshake_timeout),
            ("limits.connect_timeout", limits.connect_timeout),
            ("limits.request_timeout", limits.request_timeout),
            ("presence.gone_after", self.presence.gone_after),
            ("sql.time", self.sql.time),
            ("raft.heartbeat", self.raft.heartbeat),
            ("stop.deadline", self.stop.deadline),
        ];
        problems.extend(
            spans
                .into_iter()
                .filter(|(_, span)| span.as_millis() == 0)
                .map(|(key, _)| format!("{key} is 0: use a time, such as \"10s\"")),
        );
        problems
    }

    fn download_problems(&self) -> Vec<String> {
        let Self { downloads, ddi, .. } = self;
        let mut problems = Vec::new();
        if downloads.connections == 0 || downloads.per_device == 0 {
            problems.push("downloads.connections and downloads.per_device must be above 0".into());
        }
        for (key, span) in [("poll", ddi.poll), ("poll_updating", ddi.poll_updating)] {
            if !(1_000..=23 * 3_600_000).contains(&span.as_millis()) {
                problems.push(format!("ddi.{key} must be between 1s and 23h"));
            }
        }
        problems
    }

    fn sql_problems(&self) -> Vec<String> {
        let Sql { connections, engines, queries, cpu_percent, memory, rows, .. } = self.sql;
        let least = [
            ("connections", u64::from(connections), 1),
            ("engines", u64::from(engines), 1),
            ("queries", u64::from(queries), 1),
            ("cpu_percent", u64::from(cpu_percent), 1),
            // Less is not enough for the system tables that clients ask for.
            ("memory", memory.bytes(), 8 * 1024 * 1024),
            ("rows", rows, 1),
        ];
        let too_low = least.into_iter().filter(|(_, value, least)| value < least);
        too_low
            .map(|(key, value, least)| format!("sql.{key} is {value}: use {least} or more"))
            .collect()
    }

    fn command_problems(&self) -> Vec<String> {
        let commands = &self.commands;
        let mut problems = Vec::new();
        let ranges = [
            ("deliveries", u64::from(commands.deliveries), 1, 100),
            // Every change of a mailbox reads all of it.
            ("per_device", u64::from(commands.per_device), 1, 1_000),
            ("ended_per_device", u64::from(commands.ended_per_device), 1, 1_000),
            ("bytes", commands.bytes.bytes(), 1, 256 * 1024),
        ];
        for (key, value, least, most) in ranges {
            if !(least..=most).contains(&value) {
                problems.push(format!("commands.{key} is {value}: use {least} to {most}"));
            }
        }
        let lock_ms = commands.lock.as_millis();
        if !(1_000..=300_000).contains(&lock_ms) {
            problems.push("commands.lock must be between 1s and 5m".to_owned());
        }
        if commands.time_to_live.as_millis() == 0
            || commands.time_to_live.as_millis() > commands.time_to_live_max.as_millis()
        {
            problems.push(
                "commands.time_to_live must be above 0 and at most commands.time_to_live_max"
                    .to_owned(),
            );
        }
        problems
    }

    fn cluster_problems(&self) -> Vec<String> {
        let Cluster { nodes, seeds, shards, groups, .. } = &self.cluster;
        let lacks_port = |address: &str| !address.is_empty() && split_address(address).1.is_none();
        let checks = [
            (lacks_port(&self.node.peer_address), "node.peer_address must be host:port"),
            (lacks_port(&self.node.admin_address), "node.admin_address must be host:port"),
            (seeds.len() > PEERS_MAX, "cluster.seeds is too long: list at most 64 nodes"),
            (
                self.is_self_forming() && !self.peers.is_empty(),
                "peers is for clusters that are set up by hand: set cluster.bootstrap to manual, or use cluster.nodes",
            ),
            (
                !self.is_self_forming() && !nodes.is_empty(),
                "cluster.nodes has no effect: set cluster.bootstrap to auto",
            ),
            (nodes.len() > PEERS_MAX, "cluster.nodes is too long: list at most 64 nodes"),
            (ShardCount::new(*shards).is_none(), "cluster.shards must be between 1 and 4096"),
            (
                !(1..=(*shards).max(1)).contains(groups),
                "cluster.groups must be between 1 and cluster.shards",
            ),
        ];
        checks.into_iter().filter(|(fails, _)| *fails).map(|(_, text)| text.to_owned()).collect()
    }

    fn peer_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.peers.len() > PEERS_MAX {
            problems.push(format!(
                "there are {} peers: at most {PEERS_MAX} are allowed",
                self.peers.len()
            ));
        }
        for (index, peer) in self.peers.iter().enumerate() {
            let ports = [&peer.peer_address, &peer.admin_address].map(|it| split_address(it).1);
            if peer.number == 0 || ports.contains(&None) {
                problems.push(format!(
                    "peers[{index}] needs number (from 1), peer_address and admin_address (host:port)"
                ));
            }
            if self.peers[..index].iter().any(|other| other.number == peer.number) {
                problems.push(format!(
                    "peers[{index}] has number {}, which another has already",
                    peer.number
                ));
            }
        }
        let own = self.peers.iter().find(|peer| peer.number == self.node.number);
        let listed = own.map(|peer| &peer.zone).filter(|zone| !zone.is_empty());
        let named = Some(&self.node.zone).filter(|zone| !zone.is_empty());
        if let (Some(listed), Some(named)) = (listed, named)
            && listed != named
        {
            problems.push(format!(
                "node.zone is {named:?}, and peers has this node in {listed:?}: name the same zone, or leave one out"
            ));
        }
        if !self.peers.is_empty() && self.own_peer().is_none() {
            problems.push(format!(
                "peers does not list this node ({}, generation {}): list all members, this one too",
                self.node.number, self.node.generation
            ));
        }
        problems
    }
}
