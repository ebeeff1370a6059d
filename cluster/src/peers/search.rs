//! Finds members that are not at the addresses in the meta state (decision 82).
//!
//! A node's certificate names the node and no address. So any address can be tried safely: the handshake succeeds only with the
//! wanted node. The result is kept in memory, until the member has recorded its new address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use drover_core::ids::NodeId;
use futures::future::join_all;
use tokio::time::timeout;
use tracing::info;

use super::link::CONNECT_TIMEOUT;
use crate::peers::Peers;

impl Peers {
    /// The address that this node advertises.
    pub(crate) fn address(&self) -> Option<String> {
        self.shared.members().own_address.clone()
    }

    /// Sets the address that this node tells its peers when it connects.
    pub(crate) fn advertise(&self, address: String) {
        self.shared.members().own_address = Some(address);
    }

    /// Replaces all outgoing connections, so that each peer learns the advertised address.
    pub(crate) fn reconnect(&self) {
        for (node, member) in &mut self.shared.members().by_id {
            member.redirect(*node, member.address.clone(), &self.shared);
        }
    }

    /// The first of these addresses that leads to this node.
    pub(crate) async fn find_self(&self, addresses: &[String]) -> Option<String> {
        let (this, taken) = (BTreeSet::from([self.shared.node]), self.taken());
        let free = addresses.iter().filter(|address| !taken.contains(*address));
        let found = join_all(free.map(|address| self.identify(address, &this))).await;
        found.into_iter().flatten().next().map(|(_, address)| address)
    }

    /// Looks for each disconnected member at the seeds, and at the address that it has advertised.
    pub(crate) async fn search(&self, seeds: &[String]) {
        let wanted = self.wanted(seeds);
        let found = join_all(wanted.iter().map(|(address, nodes)| self.identify(address, nodes)));
        let found: BTreeMap<NodeId, String> = found.await.into_iter().flatten().collect();
        for (node, address) in found {
            let mut members = self.shared.members();
            if let Some(member) = members.by_id.get_mut(&node).filter(|it| !it.link.is_up()) {
                info!(peer = %node, address, "found a peer at another address");
                member.redirect(node, address, &self.shared);
            }
        }
    }

    /// The members that may be at each address.
    fn wanted(&self, seeds: &[String]) -> BTreeMap<String, BTreeSet<NodeId>> {
        let (taken, mut wanted) = (self.taken(), BTreeMap::<_, BTreeSet<_>>::new());
        let members = self.shared.members();
        for (node, member) in members.by_id.iter().filter(|(_, member)| !member.link.is_up()) {
            let all = seeds.iter().chain(&member.advertised).chain([&member.recorded]);
            for address in all.filter(|it| **it != member.address && !taken.contains(*it)) {
                wanted.entry(address.clone()).or_default().insert(*node);
            }
        }
        wanted
    }

    /// The addresses of this node and of its connected peers.
    fn taken(&self) -> BTreeSet<String> {
        let members = self.shared.members();
        let connected = members.by_id.values().filter(|member| member.link.is_up());
        connected.map(|member| &member.address).chain(&members.own_address).cloned().collect()
    }

    /// Returns which of the nodes listens at the address.
    async fn identify(&self, address: &str, nodes: &BTreeSet<NodeId>) -> Option<(NodeId, String)> {
        for node in nodes {
            match timeout(CONNECT_TIMEOUT, self.shared.network.connect(*node, address)).await {
                Ok(Ok(_)) => return Some((*node, address.to_owned())),
                // The certificate is that of another node.
                Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {}
                Ok(Err(_)) | Err(_) => break,
            }
        }
        None
    }
}
