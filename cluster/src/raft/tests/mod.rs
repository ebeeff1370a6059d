//! Nodes in one process over loopback: real sockets and real Raft, on simulated disks.

mod changes;
mod cluster;
mod cuts;
mod device_time;
mod groups;
mod mailbox_cost;
mod peers;
mod rollups;
mod run_index;
mod sealed;
