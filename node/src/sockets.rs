//! Binds the sockets of all listeners. They do not accept connections yet.

use std::net::SocketAddr;

use drover_base::config::{Config, Listen};
use tokio::net::TcpListener;

use super::error::Error;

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
            https: bind_if_on("https", listen.https).await?,
            firmware: bind_if_on("firmware", listen.firmware).await?,
            grpc: bind("grpc", listen.grpc).await?,
            sql: bind_if_on("sql", listen.sql).await?,
            http: bind_if_on("http", listen.http).await?,
        })
    }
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
