//! The tables of the store. A new table is one more row at the end of the list: snapshots, backups and the removal of a replica
//! then include it.
//!
//! After a release, write to a new table only at a new feature level. Until then it is empty, so the previous build ignores it,
//! and a held upgrade can roll back.

/// How a table is used, which decides how RocksDB stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tuning {
    Plain,
    /// It is often asked for keys that do not exist, so it gets a Bloom filter.
    Filtered,
    /// Its records stay until they are sealed. Each compaction rewrites them all, so it uses only the fast compression.
    Unsealed,
    /// Its records are short-lived or compressed already.
    Uncompressed,
}

macro_rules! tables {
    ($($(#[$doc:meta])+ $table:ident = $number:literal, $name:literal, $tuning:ident;)+) => {
        /// Kinds of records. Every key begins with four bytes that name its shard or the meta group (see [`keys`](super::keys)), so
        /// that a group can be scanned, snapshotted and dropped as a range.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Table {
            $($(#[$doc])+ $table = $number,)+
        }

        impl Table {
            pub const ALL: [Self; [$($number),+].len()] = [$(Self::$table),+];

            /// The name of its column family.
            pub(super) fn name(self) -> &'static str {
                match self {
                    $(Self::$table => $name,)+
                }
            }

            pub(super) fn tuning(self) -> Tuning {
                [$(Tuning::$tuning),+][self as usize]
            }
        }

        // Imports expect the tables in the order of their numbers.
        const _: () = { $(assert!(Table::ALL[$number] as u8 == $number);)+ };
    };
}

// Numbers are in snapshots and backups, and names are on disk: neither may change.
tables! {
    /// Raft log entries, vote, purge point. Not part of snapshots.
    Log = 0, "log", Uncompressed;
    /// Applied index, membership, and the state of the stream or the meta state: a few records per group.
    Group = 1, "group", Plain;
    /// Identity and presence by device id.
    Device = 2, "device", Filtered;
    /// Twins by device id.
    Twin = 3, "twin", Filtered;
    /// Chunks of telemetry, and the records of segments, by first offset.
    Stream = 4, "stream", Unsealed;
    /// Where a device's unsealed messages are in the stream, by device, time and offset.
    History = 5, "history", Unsealed;
    /// Commands and their bodies by device, the times when mailboxes are due, and feedback by offset. Each new command looks for its
    /// id here.
    Mailbox = 6, "mailbox", Filtered;
    /// Devices by their tags.
    Index = 7, "index", Plain;
    /// For readers of a whole stream: the chunks that may have late samples, and the ids that were reused.
    StreamNote = 8, "stream_note", Plain;
    /// Alarms, and what rules remember, by device.
    Alarm = 9, "alarm", Plain;
    /// The progress of jobs, and their tasks by device.
    Job = 10, "job", Plain;
    /// Registrations of devices that other hubs have, by device id.
    Registration = 11, "registration", Plain;
    /// The files with hourly statistics of readings, by first offset.
    Rollup = 12, "rollup", Plain;
    /// Retained messages, MQTT sessions, and publications on their way to other shards.
    Broker = 13, "broker", Filtered;
    /// The audit log, and the earlier versions of definitions.
    Audit = 14, "audit", Plain;
    /// The cursors of shared subscriptions, and their persistent members.
    SharedSubscription = 15, "shared_subscription", Plain;
    /// The offsets whose files may have a device, by device and source.
    Extent = 16, "extent", Plain;
    /// Deleted devices and modules that can be undeleted, by id.
    Deletion = 17, "deletion", Filtered;
    /// The former tags of present and deleted devices, by id and generation.
    TagHistory = 18, "tag_history", Filtered;
}

impl Table {
    /// The tables that a snapshot of a group contains: all but the log.
    pub const APPLIED: [Self; Self::ALL.len() - 1] = {
        let [_log, applied @ ..] = Self::ALL;
        applied
    };

    pub(super) fn is_known(name: &str) -> bool {
        Self::ALL.iter().any(|table| table.name() == name)
    }

    pub fn number(self) -> u8 {
        self as u8
    }

    /// `None`: no snapshot contains a table of this number.
    pub fn applied(number: u32) -> Option<Self> {
        Self::APPLIED.into_iter().find(|table| u32::from(table.number()) == number)
    }
}
