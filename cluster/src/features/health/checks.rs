//! The checks that need only the status of the cluster. Each adds a finding for each of its subjects in every round.

use drover_core::alarm::Severity;
use drover_core::alarm::hub::{Check, Finding, Findings};
use drover_core::ids::NodeId;

use crate::features::members::status::ClusterStatus;
use crate::wire::request::{NodeSummary, Occupancy};

const NODE_DOWN: Check = Check {
    name: "node-down",
    severity: Severity::High,
    advice: "Start the node, or repair its network. If it is lost, remove it and join another one.",
};
const NODE_BEHIND: Check = Check {
    name: "node-behind",
    severity: Severity::Medium,
    advice: "Check the node's disk and network. Stop no other node until it has caught up.",
};
const NODE_OVERLOADED: Check = Check {
    name: "node-overloaded",
    severity: Severity::High,
    advice: "Limit the busiest senders, or add capacity. Rules find no silent device in a shard whose requests have to wait.",
};
const REPLICA_STOPPED: Check = Check {
    name: "replica-stopped",
    severity: Severity::High,
    advice: "Check the node's log and disk. Then run `drover cluster rebuild`.",
};
const DISK_LOW: Check = Check {
    name: "disk-low",
    severity: Severity::Medium,
    advice: "Free space, enlarge the disk, or lower retention.disk_percent.",
};
const DISK_FULL: Check = Check {
    name: "disk-full",
    severity: Severity::Critical,
    advice: "Free space or enlarge the disk. Writes need a majority of nodes with room.",
};
const HISTORY_CAPPED: Check = Check {
    name: "history-capped",
    severity: Severity::High,
    advice: "Free space or enlarge the disks, until three times storage.reserve is free.",
};
const HISTORY_SHORT: Check = Check {
    name: "history-short",
    severity: Severity::High,
    advice: "Enlarge the disks, or raise retention.disk_percent or retention.bytes. To accept a shorter history, set retention.age below the days that fit: see `drover cluster status`.",
};
const ROLLUPS_FULL: Check = Check {
    name: "rollups-full",
    severity: Severity::Medium,
    advice: "Raise retention.rollups_percent, or enlarge the disks. This alarm clears a day after the last deletion.",
};
const DATA_DAMAGED: Check = Check {
    name: "data-damaged",
    severity: Severity::Medium,
    advice: "Check the node's disk. Run `drover history scrub` to find further damage.",
};
const HISTORY_LOST: Check = Check {
    name: "history-lost",
    severity: Severity::High,
    advice: "Run `drover history status`. Restore the files from a backup, or accept the gap.",
};
const FIRMWARE_DAMAGED: Check = Check {
    name: "firmware-damaged",
    severity: Severity::Medium,
    advice: "Check the node's disk. If no node has a good copy, upload the image again.",
};
const SECRETS_UNENCRYPTED: Check = Check {
    name: "secrets-unencrypted",
    severity: Severity::Medium,
    advice: "Name a key file in storage.key_file, or mount a volume at /etc/drover-keys of a container, and restart the node. \
             To keep plaintext, set storage.unencrypted = true.",
};
const COMMANDS_PAUSED: Check = Check {
    name: "commands-paused",
    severity: Severity::High,
    advice: "Run `drover cluster resume` to see what waits, and to resume. Paused commands still expire.",
};

/// `earlier`: the status of the last round.
pub(super) fn check(status: &ClusterStatus, earlier: &ClusterStatus, findings: &mut Findings) {
    for node in &status.nodes {
        let number = node.node.number().to_string();
        let text = |problem: String| format!("Node {number} {problem}");
        findings.add(NODE_DOWN, &number, (!node.reachable).then(|| text("is down".to_owned())));
        findings.add(NODE_BEHIND, &number, lag(status, earlier, node.node));
        for (check, problem) in reported(&node.summary) {
            let finding = if node.reachable { problem.map(text).into() } else { Finding::Unknown };
            findings.add(check, &number, finding);
        }
    }
    let capped = "History has no room to grow: new messages displace the oldest ones";
    findings.add(HISTORY_CAPPED, "hub", in_any_shard(status, capped, |it| it.is_capped));
    findings.add(HISTORY_SHORT, "hub", short(status));
    let full = "Rollups have reached their limit: the largest senders have lost their oldest days";
    findings.add(ROLLUPS_FULL, "hub", in_any_shard(status, full, |it| it.has_lost_rollups));
    findings.add(HISTORY_LOST, "hub", lost(status));
    let paused = "Commands, jobs and campaigns are paused after a restore or a recovery";
    findings.add(COMMANDS_PAUSED, "hub", status.meta.paused_restore().map(|_| paused.to_owned()));
}

/// The checks of a node's own report. Each text continues "Node 3 …".
fn reported(node: &NodeSummary) -> Vec<(Check, Option<String>)> {
    let (stopped, firmware) = (node.stopped_replica.as_ref(), node.firmware_problem.as_ref());
    let low = || format!("has only {} MiB of free disk space", node.disk_free_bytes >> 20);
    let of_table = node.history.damaged_table.as_ref().map(|it| format!("reports that {it}"));
    let of_file =
        node.history.has_recent_damage.then(|| "has found a damaged file of history".to_owned());
    let lacks_key = node.expects_encryption == Some(true) && node.encryption.is_none();
    vec![
        (SECRETS_UNENCRYPTED, lacks_key.then(|| "stores its secrets in plaintext".to_owned())),
        (
            NODE_OVERLOADED,
            node.is_overloaded.then(|| "is overloaded, so alarms on silence are late".to_owned()),
        ),
        (DATA_DAMAGED, of_table.or(of_file)),
        (REPLICA_STOPPED, stopped.map(|it| format!("has stopped its replica of {it}"))),
        (DISK_LOW, node.is_disk_low.then(low)),
        (DISK_FULL, node.is_disk_full.then(|| "has a full disk".to_owned())),
        (FIRMWARE_DAMAGED, firmware.map(|it| format!("reports that {it}"))),
    ]
}

/// A replica that is stopped or unreachable has another alarm.
fn lag(status: &ClusterStatus, earlier: &ClusterStatus, node: NodeId) -> Finding {
    let mut finding = Finding::Fine;
    for (shard, earlier) in status.shards.iter().zip(&earlier.shards) {
        let Some((.., problem)) = shard.replicas.iter().find(|it| it.0 == node) else { continue };
        if !problem.is_empty() || !status.is_led(shard) {
            finding = Finding::Unknown;
        } else if !shard.has_caught_up(node, earlier) {
            return Finding::Problem(format!("Node {} is behind the others", node.number()));
        }
    }
    finding
}

/// An import can fill a shard, and is no part of the rate.
fn short(status: &ClusterStatus) -> Finding {
    let text = "The size limit deletes history that is younger than retention.age, now or within two weeks";
    let is_full = |it: Occupancy| {
        it.pooled_bytes_max.or(it.bytes_max).is_some_and(|max| it.stored_bytes >= max)
    };
    if status.will_be_short() {
        Finding::Problem(text.to_owned())
    } else {
        in_any_shard(status, text, is_full)
    }
}

fn lost(status: &ClusterStatus) -> Finding {
    let mut all = status.nodes.iter().map(|node| &node.summary.history);
    if let Some(file) = all.clone().find_map(|it| it.lost.first()) {
        Finding::Problem(format!("No reachable node has {file}"))
    } else if all.any(|it| it.missing_files > 0)
        || !status.shards.iter().all(|it| status.is_led(it))
    {
        Finding::Unknown
    } else {
        Finding::Fine
    }
}

fn in_any_shard(status: &ClusterStatus, text: &str, has_problem: fn(Occupancy) -> bool) -> Finding {
    let all = || status.shards.iter().filter(|it| it.shard.is_some()).map(|it| it.occupancy);
    if all().flatten().any(has_problem) {
        Finding::Problem(text.to_owned())
    } else if all().any(|it| it.is_none()) {
        Finding::Unknown
    } else {
        Finding::Fine
    }
}
