//! The configuration of a node: a TOML file, overridden by the environment, overridden by flags.
//!
//! A [`Config`] that comes from [`load::Sources::load`] has been checked. Each key is declared once, with its
//! default and its meaning, in `settings.rs`. No key makes an acknowledgement weaker than "fsynced on a majority" (P8).

mod acme;
mod api;
mod check;
mod keys;
pub mod load;
mod memory;
mod public_url;
mod settings;
pub mod show;
pub mod units;

use drover_core::ids::NodeId;

use crate::tls::KeyPair;

pub use load::Sources;
pub use settings::*;
pub use units::{Age, ByteSize, ConfigDuration, Listen, Network};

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

impl Tls {
    /// The files for devices and API clients.
    pub fn server(&self) -> KeyPair {
        KeyPair { certificate: self.certificate.clone(), key: self.key.clone() }
    }

    /// The files for other nodes.
    pub fn peer(&self) -> KeyPair {
        KeyPair { certificate: self.peer_certificate.clone(), key: self.peer_key.clone() }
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

    /// All peer addresses that the lists of nodes name.
    pub fn seeds(&self) -> Vec<String> {
        let given = self.cluster.seeds.iter().chain(self.peers.iter().map(|it| &it.peer_address));
        // Their ports are those of the admin API.
        let listed = self.cluster.nodes.iter().map(|node| (split_address(node).0, None));
        let all = given.map(|seed| split_address(seed)).chain(listed);
        let usual = self.listen.peer.port();
        all.map(|(host, port)| format!("{host}:{}", port.unwrap_or(usual))).collect()
    }

    /// Whether the node founds or joins a cluster by itself.
    pub fn is_self_forming(&self) -> bool {
        self.cluster.bootstrap != Bootstrap::Manual
    }
}
