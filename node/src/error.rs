//! The errors that end a node. `commands` gives each its exit code.

use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a node has stopped, or did not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "cannot listen on {address} ({what}): {problem}; stop what uses the port, or set listen.{what} to another address"
    )]
    Listen { what: &'static str, address: SocketAddr, problem: std::io::Error },
    /// The data on this disk must not be trusted until an operator has checked it: see `docs/operate/troubleshooting.md`.
    #[error("the storage of this node failed: {0}")]
    Storage(String),
    /// The store of a single node is damaged, and its next start can mend that.
    #[error("the storage of this node failed: {0}. Start the node again to repair it")]
    Repairable(String),
    /// The key file is missing, cannot be read, or lacks the key of the store. The data is intact.
    #[error("{0}")]
    Key(String),
    /// Another build has written data that this one cannot read.
    #[error("this build cannot read the data of the node or its cluster: {0}")]
    Unsupported(String),
    /// The node has lost its data, and with it its votes. If it voted again, acknowledged data could be lost.
    #[error(
        "the data of this node is gone, and its cluster is alive ({0}): let it join as a new member, which takes the place of the former one. \
         At a running node: drover cluster join-token. Here: empty the data folder, then drover node --join TOKEN, with the options of this start"
    )]
    Emptied(String),
    /// A self-forming node has lost its data. It must not found a second cluster.
    #[error(
        "this node has no data, but {0} shows that it was part of a cluster. If its disk is not mounted, mount it. To join again, \
         run drover cluster join-token at a member, then drover cluster join TOKEN here (or start with DROVER_JOIN_TOKEN). \
         To found a new, empty hub, delete that file"
    )]
    WasMember(PathBuf),
    /// A long-lived task has panicked or ended. This is a bug, and the data is intact.
    #[error("{0}: this is a bug in Drover. Start the node again, and report its log")]
    Task(String),
    #[error("{0}")]
    Failed(String),
}
