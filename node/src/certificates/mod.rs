//! The certificates of a node: for devices and API clients, for other nodes, and the CA for clients of the API. They
//! are read at the start and again at each reload.

pub(crate) mod renewal;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_base::tls::{
    ClientAuthority, Error, ServerTls, ends_s, read_certificates, read_key, signer,
};
use drover_base::{clock, config};
use drover_cluster::Cluster;
use drover_cluster::admission::ConnectionLimiter;
use drover_cluster::peers::tls::{TlsIdentity, TlsNetwork};
use drover_edge::refusals;
use metrics::gauge;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::metrics::TLS_EXPIRY_SECONDS;

/// Short enough to see soon after a reload that it has worked.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Certificates {
    pub(crate) server: ServerTls,
    pub(crate) clients: Option<ClientAuthority>,
    /// The certificate for peers. The admin API also shows it to joining nodes, which connect under this node's peer
    /// name.
    pub(crate) own: ServerTls,
    peers: Arc<TlsNetwork>,
    /// The hub's own CAs, once this node knows them.
    of_hub: Mutex<Vec<Bytes>>,
    files: config::Tls,
}

impl Certificates {
    /// Reads all files. `listener` and `limiter` accept the connections of other nodes.
    pub(crate) fn load(
        files: &config::Tls,
        listener: TcpListener,
        limiter: ConnectionLimiter,
    ) -> Result<(Self, Arc<TlsNetwork>), Error> {
        let server =
            ServerTls::load(files.server())?.with_record_bytes_max(files.record_bytes as usize);
        let has_clients = !files.client_ca.as_os_str().is_empty();
        let clients =
            has_clients.then(|| ClientAuthority::load(files.client_ca.clone())).transpose()?;
        let own = ServerTls::load(files.peer())?;
        let peers = Arc::new(TlsNetwork::new(listener, limiter, identity(files, &[])?)?);
        let network = Arc::clone(&peers);
        let (of_hub, files) = (Mutex::default(), files.clone());
        Ok((Self { server, clients, own, peers, of_hub, files }, network))
    }

    /// Reloads each certificate separately, so that a bad file does not prevent the others from being replaced. Returns
    /// the first error.
    pub(crate) fn reload(&self) -> Result<(), Error> {
        let clients = self.clients.as_ref().map_or(Ok(()), ClientAuthority::reload);
        let peers = self.reload_peers();
        self.server.reload().and(clients).and(peers)
    }

    /// Sets the hub's own CAs. Peers with a certificate of a former one are refused from now on.
    pub(crate) fn trust(&self, of_hub: &[Bytes]) -> Result<(), Error> {
        *self.of_hub.lock() = of_hub.to_vec();
        self.reload_peers()
    }

    /// Reports the certificates to the metrics and to the hub's alarms, until `stop`.
    #[expect(clippy::cast_precision_loss, reason = "exact for longer than any certificate lasts")]
    pub(crate) async fn show_expiry(self: Arc<Self>, cluster: Cluster, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(EXPIRY_INTERVAL);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let now_s = clock::unix_s().cast_signed();
            let (server, peer) = (("server", self.server.chain()), ("peer", self.own.chain()));
            let public = ("ACME", self.server.public_chain().unwrap_or_default());
            let has_expired = cluster.report_certificates(&[server.clone(), peer.clone(), public]);
            refusals::set_expired(has_expired);
            cluster.report_lockout(has_expired && refusals::are_recent());
            let of_hub = self.of_hub.lock().iter().map(|der| der.to_vec().into()).collect();
            for (certificate, chain) in [server, peer, ("ca", of_hub)] {
                if let Some(expires_s) = chain.iter().filter_map(ends_s).min() {
                    let left_s = expires_s.saturating_sub(now_s);
                    gauge!(TLS_EXPIRY_SECONDS, "certificate" => certificate).set(left_s as f64);
                }
            }
        }
    }

    pub(crate) fn reload_peers(&self) -> Result<(), Error> {
        self.peers.renew(identity(&self.files, &self.of_hub.lock())?)?;
        self.own.reload()
    }
}

fn identity(files: &config::Tls, of_hub: &[Bytes]) -> Result<TlsIdentity, Error> {
    Ok(TlsIdentity {
        authorities: signer::peer_authorities(&files.peer_ca, of_hub)?,
        chain: read_certificates(&files.peer_certificate)?,
        key: read_key(&files.peer_key)?,
    })
}
