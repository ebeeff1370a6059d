//! The configuration of a node: a TOML file, overridden by the environment, overridden by flags.
//!
//! A [`Config`] that comes from [`load::Sources::load`] has been checked. Each key is declared once, with its
//! default and its meaning, in `settings.rs`. No key makes an acknowledgement weaker than "fsynced on a majority" (P8).

mod acme;
mod check;
mod keys;
pub mod load;
mod map;
mod settings;
pub mod show;
pub mod units;

use drover_core::ids::NodeId;

pub use load::Sources;
pub use settings::*;
pub use units::{ByteSize, Listen, Network, Span};

/// Splits `host` or `host:port`. An IPv6 address keeps its brackets.
pub fn split_address(address: &str) -> (&str, Option<u16>) {
    let split = address.rsplit_once(':').map(|(host, port)| (host, port.parse().ok()));
    split.filter(|(_, port)| port.is_some()).unwrap_or((address, None))
}

impl Peer {
    pub fn id(&self) -> NodeId {
        NodeId::new(self.number, self.generation)
    }
}

impl Config {
    pub fn node_id(&self) -> NodeId {
        NodeId::new(self.node.number, self.node.generation)
    }

    /// This node's entry in the list of members.
    pub fn own_peer(&self) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id() == self.node_id())
    }

    /// Whether the node founds or joins a cluster by itself.
    pub fn is_self_forming(&self) -> bool {
        self.cluster.bootstrap != Bootstrap::Manual
    }
}
