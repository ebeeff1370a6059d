//! Runs a call as its actor, so that its changes reach the audit log, and records its refusal.

use std::sync::Arc;

use axum::body::HttpBody as _;
use drover_cluster::Cluster;
use drover_cluster::hub::audit::{acting, as_actor};
use drover_core::audit::{Actor, Protocol, Record};
use drover_edge::service::audit::actor;
use drover_edge::service::authorization::Caller;
use futures::{StreamExt as _, stream};
use http::{Extensions, Request, Response, Uri};
use http_body_util::{BodyStream, StreamBody};
use tonic::body::Body;
use tonic::{Code, Status};

use super::listener::GrpcPeer;

/// The caller of a request, with its address.
pub(super) fn actor_of<B>(request: &Request<B>, caller: &Caller) -> Actor {
    let address = request.extensions().get::<GrpcPeer>().map(|peer| peer.address().to_string());
    actor(caller, address.unwrap_or_default(), protocol(request.extensions()))
}

/// The HTTPS port adds the protocol to each request that it passes on.
pub(super) fn protocol(extensions: &Extensions) -> Protocol {
    extensions.get::<Protocol>().copied().unwrap_or(Protocol::Grpc)
}

/// Whether a status says that the caller has no credential, or lacks a right.
pub(super) fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

pub(super) fn refusal(actor: Actor, method: &Uri, status: &Status) -> Record {
    Record::refusal(actor, method.path().trim_start_matches("/drover.admin.v1."), status.message())
}

/// A method that streams does its work while its response is read. So the body has the actor, too.
pub(super) async fn run<E>(
    cluster: Cluster,
    actor: Actor,
    method: Uri,
    call: impl Future<Output = Result<Response<Body>, E>>,
) -> Result<Response<Body>, E> {
    let actor = Arc::new(actor);
    let response = acting(Arc::clone(&actor), call).await?;
    if let Some(status) = Status::from_header_map(response.headers()).filter(is_refusal) {
        cluster.record(refusal(Actor::clone(&actor), &method, &status));
    }
    // An error is sent without a body, and its headers must end the stream.
    if response.body().is_end_stream() {
        return Ok(response);
    }
    Ok(response.map(|body| {
        let mut frames = BodyStream::new(body);
        let next = stream::poll_fn(move |cx| as_actor(&actor, || frames.poll_next_unpin(cx)));
        Body::new(StreamBody::new(next))
    }))
}
