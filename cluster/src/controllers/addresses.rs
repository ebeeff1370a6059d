//! Keeps the cluster connected when nodes get new addresses (decision 82).
//!
//! Each node looks for its disconnected peers, which needs no quorum. It also finds its own address, and records it in the meta
//! state as soon as there is a quorum.

use std::time::Duration;

use tokio::time::sleep;
use tracing::debug;

use crate::config::Addresses;
use crate::hub::cluster::Cluster;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster) {
    let Some(addresses) = &cluster.shared.config.addresses else { return };
    tokio::join!(keep_searching(&cluster, addresses), keep_recorded(&cluster, addresses));
}

async fn keep_searching(cluster: &Cluster, addresses: &Addresses) {
    loop {
        sleep(INTERVAL).await;
        cluster.shared.peers.search(&addresses.seeds).await;
    }
}

async fn keep_recorded(cluster: &Cluster, addresses: &Addresses) {
    while advertise(cluster, addresses).await.is_none() {
        sleep(INTERVAL).await;
    }
    loop {
        if let Err(error) = cluster.record_address().await {
            debug!(%error, "cannot record the address of this node yet");
        }
        sleep(INTERVAL).await;
    }
}

/// `None`: this node does not know its address.
async fn advertise(cluster: &Cluster, addresses: &Addresses) -> Option<()> {
    let (peers, meta) = (&cluster.shared.peers, cluster.meta()?);
    let recorded = &meta.members.get(&cluster.shared.config.node)?.peer_address;
    let own = if let Some(configured) = &addresses.peer {
        configured.clone()
    } else if addresses.seeds.is_empty() {
        // The default may work only on this machine, so it must not replace an address that peers use.
        let default = addresses.default.as_ref().filter(|_| meta.members.len() == 1);
        let default = default.filter(|default| *default != recorded)?;
        peers.find_self(&[recorded.clone(), default.clone()]).await?
    } else {
        let mut seeds = addresses.seeds.clone();
        seeds.sort_by_key(|seed| seed != recorded);
        peers.find_self(&seeds).await?
    };
    let has_moved = own != *recorded;
    peers.advertise(own);
    if has_moved {
        peers.reconnect();
    }
    Some(())
}
