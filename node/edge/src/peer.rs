//! The client of a device connection: its address, its connection permit, its certificates. `auth` checks its identity.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use drover_base::client_log::{self, Who};
use drover_cluster::admission::{Accepted, ConnectionPermit, HandshakeError};
use rustls::pki_types::CertificateDer;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::refusals;

/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The address, the connection's permit, and the certificates from the TLS handshake.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The client's own address, also behind a load balancer that uses the PROXY protocol.
    pub address: IpAddr,
    pub permit: Arc<ConnectionPermit>,
    /// The client's certificates, its own first. The handshake has only proved that the client has the key of the first
    /// one.
    pub certificates: Option<Arc<[CertificateDer<'static>]>>,
}

impl Peer {
    pub fn without_tls(permit: ConnectionPermit) -> Self {
        Self { address: permit.address(), permit: Arc::new(permit), certificates: None }
    }
}

/// A protocol that clients of the HTTPS port select in the TLS handshake (RFC 7301).
#[derive(Clone)]
pub struct Alpn {
    pub names: &'static [&'static [u8]],
    /// Starts a task for the connection.
    pub serve: Arc<dyn Fn(TlsStream<TcpStream>, Peer) + Send + Sync>,
}

/// Does the TLS handshake of a device connection. `note` gets the client's address and the reason if TLS itself has failed. It gets
/// nothing about a client that only opens the port, such as a health check.
pub async fn tls_handshake(
    acceptor: &TlsAcceptor,
    arrival: Accepted,
    within: Duration,
    note: impl FnOnce(IpAddr, &str),
) -> Result<(TlsStream<TcpStream>, Peer), HandshakeError> {
    let address = arrival.address();
    let met = arrival.handshake(within, |socket| async move {
        // The health check of a load balancer sends only its PROXY header.
        if has_left(&socket).await? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // A failure of TLS keeps the permit, which has the client's address from that header.
        Ok(refusals::accept(acceptor, socket).await)
    });
    let (accepted, permit) = met.await.inspect_err(|reason| match reason {
        HandshakeError::Failed(error) => client_log::handshake_failed(address, error),
        HandshakeError::TooLong | HandshakeError::Replaced => {
            let reason = format_args!("the TLS handshake was not completed: {reason}");
            client_log::refused(address, Who::Unknown, None, &reason);
        }
    })?;
    let stream = accepted.inspect_err(|error| {
        client_log::handshake_failed(permit.address(), error);
        if let Some(reason) = client_log::handshake_problem(error) {
            note(permit.address(), &reason);
        } else if error.kind() == io::ErrorKind::UnexpectedEof {
            // Node.js refuses a certificate without an alert.
            let reason = format!("the client closed the TLS handshake: {}", client_log::DISTRUST);
            note(permit.address(), &reason);
        }
    })?;
    let certificates = stream.get_ref().1.peer_certificates().map(Arc::from);
    Ok((stream, Peer { certificates, ..Peer::without_tls(permit) }))
}

/// Whether the client has closed its socket, having sent nothing or only the start of a handshake. It may have given up while it
/// waited in the system's queue, and must not cost a signature then. Other bytes are read, so that the log can say what is wrong.
async fn has_left(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    if socket.peek(&mut first).await? == 0 {
        return Ok(true);
    }
    // Tokio assumes that an accepted socket is readable. It learns of a hang-up when it next polls for events.
    tokio::task::yield_now().await;
    Ok(first == [HANDSHAKE_RECORD] && socket.ready(Interest::READABLE).await?.is_read_closed())
}

// On Linux, loopback delivers the end of a stream before `shutdown` returns.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_client_that_hangs_up_before_it_is_accepted_gets_no_handshake() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (hello, plain) = (&[HANDSHAKE_RECORD, 3, 1][..], &b"GET /"[..]);
        for (sent, hangs_up, expected) in
            [(hello, true, true), (hello, false, false), (plain, true, false)]
        {
            let mut client = TcpStream::connect(listener.local_addr()?).await?;
            client.write_all(sent).await?;
            if hangs_up {
                client.shutdown().await?;
            }
            assert_eq!(has_left(&listener.accept().await?.0).await?, expected, "{sent:?}");
        }
        Ok(())
    }
}
