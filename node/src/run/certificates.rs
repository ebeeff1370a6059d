//! The certificates of a node: for devices and API clients, for other nodes, and the CA for clients of the API. They
//! are read at the start and again at each reload.

use std::sync::Arc;
use std::time::Duration;

use drover_base::tls::{ClientAuthority, Error, KeyPair, ServerTls, read_certificates, read_key};
use drover_base::{clock, config};
use drover_cluster::admission::ConnectionLimiter;
use drover_cluster::peers::tls::{TlsIdentity, TlsNetwork};
use metrics::gauge;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::metrics::TLS_EXPIRY_SECONDS;

/// Short enough to see soon after a reload that it has worked.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Certificates {
    pub(super) server: ServerTls,
    pub(super) clients: Option<ClientAuthority>,
    /// The certificate for peers. The admin API also shows it to joining nodes, which connect under this node's peer
    /// name.
    pub(super) own: ServerTls,
    pub(super) peer_authorities: Vec<CertificateDer<'static>>,
    peers: Arc<TlsNetwork>,
    /// The CA of the cluster, once there is one.
    signer: Mutex<Option<CertificateDer<'static>>>,
    files: config::Tls,
}

impl Certificates {
    /// Reads all files. `listener` and `limiter` accept the connections of other nodes.
    pub(super) fn load(
        files: &config::Tls,
        listener: TcpListener,
        limiter: ConnectionLimiter,
    ) -> Result<(Self, Arc<TlsNetwork>), Error> {
        let pair = KeyPair { certificate: files.certificate.clone(), key: files.key.clone() };
        let server = ServerTls::load(pair)?.with_record_bytes_max(files.record_bytes as usize);
        let has_clients = !files.client_ca.as_os_str().is_empty();
        let clients =
            has_clients.then(|| ClientAuthority::load(files.client_ca.clone())).transpose()?;
        let pair =
            KeyPair { certificate: files.peer_certificate.clone(), key: files.peer_key.clone() };
        let own = ServerTls::load(pair)?;
        let peers = Arc::new(TlsNetwork::new(listener, limiter, identity(files, None)?)?);
        let network = Arc::clone(&peers);
        let peer_authorities = read_certificates(&files.peer_ca)?;
        let (signer, files) = (Mutex::default(), files.clone());
        Ok((Self { server, clients, own, peer_authorities, peers, signer, files }, network))
    }

    /// Reloads each certificate separately, so that a bad file does not prevent the others from being replaced. Returns
    /// the first error.
    pub(super) fn reload(&self) -> Result<(), Error> {
        let clients = self.clients.as_ref().map_or(Ok(()), ClientAuthority::reload);
        let peers = self.renew_peers();
        self.server.reload().and(clients).and(self.own.reload()).and(peers)
    }

    /// From now on also accepts peers whose certificate was signed by the cluster's own CA.
    pub(super) fn trust(&self, signer: CertificateDer<'static>) -> Result<(), Error> {
        let known = self.signer.lock().replace(signer.clone());
        if known == Some(signer) { Ok(()) } else { self.renew_peers() }
    }

    /// Updates the metrics about expiring certificates, until `stop`.
    #[expect(clippy::cast_precision_loss, reason = "exact for longer than any certificate lasts")]
    pub(super) async fn show_expiry(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(EXPIRY_INTERVAL);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let now_s = clock::unix_s().cast_signed();
            for (certificate, served) in [("server", &self.server), ("peer", &self.own)] {
                if let Some(expires_s) = served.expires_s() {
                    let left_s = expires_s.saturating_sub(now_s);
                    gauge!(TLS_EXPIRY_SECONDS, "certificate" => certificate).set(left_s as f64);
                }
            }
        }
    }

    fn renew_peers(&self) -> Result<(), Error> {
        let identity = identity(&self.files, self.signer.lock().clone())?;
        Ok(self.peers.renew(identity)?)
    }
}

fn identity(
    files: &config::Tls,
    signer: Option<CertificateDer<'static>>,
) -> Result<TlsIdentity, Error> {
    let mut authorities = read_certificates(&files.peer_ca)?;
    authorities.extend(signer);
    Ok(TlsIdentity {
        authorities,
        chain: read_certificates(&files.peer_certificate)?,
        key: read_key(&files.peer_key)?,
    })
}
