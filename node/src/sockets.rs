//! Binds the sockets of all listeners. They do not accept connections yet.

use std::io;
use std::net::SocketAddr;

use drover_base::config::{Config, Listen};
use tokio::net::{TcpListener, TcpSocket};

use super::error::Error;

/// The length of each accept queue. The system lowers it to its own limit.
///
/// All devices may reconnect at once. When the queue is full, the system drops new connections, and their clients retry only
/// after seconds. [`TcpListener::bind`] asks for only 128.
const BACKLOG: u32 = 65_535;

pub(crate) struct Sockets {
    pub(crate) peer: TcpListener,
    pub(crate) mqtts: Option<TcpListener>,
    pub(crate) mqtt: Option<TcpListener>,
    pub(crate) ws: Option<TcpListener>,
    pub(crate) amqps: Option<TcpListener>,
    pub(crate) amqp: Option<TcpListener>,
    pub(crate) https: Option<TcpListener>,
    pub(crate) firmware: Option<TcpListener>,
    pub(crate) grpc: TcpListener,
    pub(crate) sql: Option<TcpListener>,
    pub(crate) http: Option<TcpListener>,
}

impl Sockets {
    pub(crate) fn bind(config: &Config) -> Result<Self, Error> {
        let listen = &config.listen;
        Ok(Self {
            peer: bind("peer", listen.peer)?,
            mqtts: bind_if_on("mqtts", listen.mqtts)?,
            mqtt: bind_if_on("mqtt", listen.mqtt)?,
            ws: bind_if_on("ws", listen.ws)?,
            amqps: bind_if_on("amqps", listen.amqps)?,
            amqp: bind_if_on("amqp", listen.amqp)?,
            https: bind_if_on("https", listen.https)?,
            firmware: bind_if_on("firmware", listen.firmware)?,
            grpc: bind("grpc", listen.grpc)?,
            sql: bind_if_on("sql", listen.sql)?,
            http: bind_if_on("http", listen.http)?,
        })
    }
}

fn bind_if_on(what: &'static str, listen: Listen) -> Result<Option<TcpListener>, Error> {
    listen.address().map(|address| bind(what, address)).transpose()
}

pub(crate) fn bind(what: &'static str, address: SocketAddr) -> Result<TcpListener, Error> {
    listen_at(address).map_err(|problem| Error::Listen { what, address, problem })
}

fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted node must not wait for the end of its former connections.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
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
    async fn a_crowd_fits_into_the_accept_queue_while_the_node_is_busy() {
        let listener = bind("mqtt", SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        // A connection stays in the queue after its client has closed it.
        for _ in 0..512 {
            let connected = timeout(Duration::from_secs(30), TcpStream::connect(address)).await;
            connected.expect("the queue has room").expect("the port is open");
        }
    }
}
