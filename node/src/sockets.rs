//! Binds the sockets of all listeners. They do not accept connections yet.

use std::io;
use std::net::SocketAddr;

use drover_base::config::{Config, Listen};
use tokio::net::{TcpListener, TcpSocket};

use super::error::Error;

/// The length of the accept queue that [`TcpListener::bind`] asks for.
const USUAL_BACKLOG: u32 = 128;

pub(crate) struct Sockets {
    pub(crate) peer: TcpListener,
    pub(crate) mqtts: Option<TcpListener>,
    pub(crate) mqtt: Option<TcpListener>,
    pub(crate) amqps: Option<TcpListener>,
    pub(crate) amqp: Option<TcpListener>,
    pub(crate) https: Option<TcpListener>,
    pub(crate) firmware: Option<TcpListener>,
    pub(crate) grpc: TcpListener,
    pub(crate) sql: Option<TcpListener>,
    pub(crate) http: Option<TcpListener>,
}

impl Sockets {
    pub(crate) async fn bind(config: &Config) -> Result<Self, Error> {
        let listen = &config.listen;
        Ok(Self {
            peer: bind("peer", listen.peer).await?,
            mqtts: bind_if_on("mqtts", listen.mqtts).await?,
            mqtt: bind_if_on("mqtt", listen.mqtt).await?,
            amqps: bind_if_on("amqps", listen.amqps).await?,
            amqp: bind_if_on("amqp", listen.amqp).await?,
            https: bind_https(config)?,
            firmware: bind_if_on("firmware", listen.firmware).await?,
            grpc: bind("grpc", listen.grpc).await?,
            sql: bind_if_on("sql", listen.sql).await?,
            http: bind_if_on("http", listen.http).await?,
        })
    }
}

/// Browsers share this port with devices that may all reconnect at once. When the accept queue is full, the system drops new
/// connections, and their clients try again only after seconds. So the queue has room for `limits.handshakes`.
fn bind_https(config: &Config) -> Result<Option<TcpListener>, Error> {
    let Some(address) = config.listen.https.address() else { return Ok(None) };
    let listener = bind_with_backlog(address, config.limits.handshakes.max(USUAL_BACKLOG));
    listener.map(Some).map_err(|problem| Error::Listen { what: "https", address, problem })
}

fn bind_with_backlog(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted node must not wait for the end of its former connections.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(backlog)
}

async fn bind_if_on(what: &'static str, listen: Listen) -> Result<Option<TcpListener>, Error> {
    match listen {
        Listen::Off => Ok(None),
        Listen::At(address) => bind(what, address).await.map(Some),
    }
}

pub(crate) async fn bind(what: &'static str, address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|problem| Error::Listen { what, address, problem })
}

// Other systems limit the queue to 128 by default.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpStream;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_crowd_fits_into_the_queue_of_the_https_port_while_the_node_is_busy() {
        let mut config = Config::default();
        config.listen.https = Listen::At(SocketAddr::from(([127, 0, 0, 1], 0)));
        let listener = bind_https(&config).expect("a port is free").expect("the port is on");
        let address = listener.local_addr().expect("it is bound");
        // A connection stays in the queue after its client has closed it.
        for _ in 0..4 * USUAL_BACKLOG {
            let connected = timeout(Duration::from_secs(30), TcpStream::connect(address)).await;
            connected.expect("the queue has room").expect("the port is open");
        }
    }
}
