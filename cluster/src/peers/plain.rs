//! TCP without encryption or proof, for tests on loopback.

use std::io;

use drover_core::ids::NodeId;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::network::{AuthenticatedPeer, PeerIo, PeerNetwork, connect_tcp, take_listener};

#[derive(Debug)]
pub(crate) struct PlainNetwork {
    listener: Mutex<Option<TcpListener>>,
}

impl PlainNetwork {
    pub(crate) fn new(listener: TcpListener) -> Self {
        Self { listener: Mutex::new(Some(listener)) }
    }
}

impl PeerNetwork for PlainNetwork {
    fn connect(&self, _node: NodeId, address: &str) -> BoxFuture<'static, io::Result<PeerIo>> {
        let address = address.to_owned();
        Box::pin(
            async move { Ok(PeerIo::new(connect_tcp(&address).await?, AuthenticatedPeer(None))) },
        )
    }

    fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>> {
        let listener = take_listener(&self.listener);
        Box::pin(stream::unfold(listener, |listener| async move {
            let accepted = listener.accept().await.and_then(|(stream, _)| {
                stream.set_nodelay(true)?;
                Ok(PeerIo::new(stream, AuthenticatedPeer(None)))
            });
            Some((accepted, listener))
        }))
    }
}
