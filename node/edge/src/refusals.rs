//! Notices clients that refuse the node's certificate. An expired certificate is an outage only while they do (decision 81).
//!
//! Some clients send an alert, some close the socket, and Node.js first completes the handshake. None of them sends any data.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncBufReadExt as _;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Longer than the backoff of common devices.
const RECENT: Duration = Duration::from_hours(1);

static HAS_EXPIRED: AtomicBool = AtomicBool::new(false);
static LAST: Mutex<Option<Instant>> = Mutex::new(None);

/// While a certificate is expired, a handshake ends only with the client's first data.
pub fn set_expired(has_expired: bool) {
    HAS_EXPIRED.store(has_expired, Relaxed);
}

pub fn are_recent() -> bool {
    LAST.lock().is_some_and(|at| at.elapsed() < RECENT)
}

/// Does a TLS handshake at a port for devices, with a client that has sent its first byte.
pub(crate) async fn accept(
    acceptor: &TlsAcceptor,
    socket: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let mut outcome = acceptor.accept(socket).await;
    let has_refused = match &mut outcome {
        Ok(stream) if HAS_EXPIRED.load(Relaxed) => !matches!(stream.fill_buf().await, Ok([_, ..])),
        Ok(_) => false,
        Err(error) => !is_unsupported(error),
    };
    if has_refused {
        *LAST.lock() = Some(Instant::now());
    }
    outcome
}

/// Whether the client speaks no TLS that the node supports, and so has seen no certificate.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()),
        Some(
            rustls::Error::InvalidMessage(_)
                | rustls::Error::PeerIncompatible(_)
                | rustls::Error::NoApplicationProtocol
        )
    )
}
