//! Transfers of artifacts to and from a peer. They use a second connection, so Raft's messages never queue behind their bytes.
//! The first transfer of each runtime opens one, so its bytes are decrypted at the priority of the caller.

use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::NodeId;
use drover_proto::cluster::peer_client::PeerClient;
use drover_proto::cluster::{ArtifactRequest, ArtifactResponse};
use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use tokio::runtime::Handle;
use tonic::transport::Channel;

use super::link::{CONNECT_TIMEOUT, DATA_FRAME_BYTES, endpoint};
use crate::causes::with_causes;
use crate::peers::{CallError, Peers};

impl Peers {
    /// Sends a request about artifacts. Fails at once while the first connection to the peer is down.
    pub(crate) async fn transfer(
        &self,
        node: NodeId,
        request: ArtifactRequest,
        deadline: Duration,
    ) -> Result<ArtifactResponse, CallError> {
        self.introduction(node)?;
        let mut client = self.transfer_client(node).ok_or(CallError::Lost { node })?;
        let request = ArtifactRequest { hello: Some(self.hello(node)), ..request };
        match tokio::time::timeout(deadline, client.transfer_artifact(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(CallError::Unreachable { node, problem: with_causes(&status) }),
            Err(_) => Err(CallError::Timeout { node }),
        }
    }

    /// The channel connects again by itself. `None`: the node is no member.
    fn transfer_client(&self, node: NodeId) -> Option<PeerClient<Channel>> {
        let mut members = self.shared.members();
        let member = members.by_id.get_mut(&node)?;
        let client = member.transfers.entry(Handle::current().id()).or_insert_with(|| {
            let (network, address) = (Arc::clone(&self.shared.network), member.address.clone());
            let connector =
                tower::service_fn(move |_| network.connect(node, &address).map_ok(TokioIo::new));
            let endpoint =
                endpoint().connect_timeout(CONNECT_TIMEOUT).max_frame_size(DATA_FRAME_BYTES);
            PeerClient::new(endpoint.connect_with_connector_lazy(connector))
        });
        Some(client.clone())
    }
}
