//! The API for browsers: the same services as gRPC-web, which needs neither HTTP/2 nor trailers.
//!
//! The HTTPS port serves them. Calls are authorized exactly like those of the gRPC port.

use axum::Router;
use axum::extract::Request;
use drover_core::audit::Protocol;
use tonic_web::GrpcWebLayer;
use tower::ServiceBuilder;

use super::listener::add_https_client;
use super::{Services, anonymous, auth};

/// Answers every path. Each request must carry its [`Peer`](drover_edge::peer::Peer).
pub fn browser(services: Services) -> Router {
    let grpc_web = ServiceBuilder::new()
        .map_request(of_console)
        .layer(GrpcWebLayer::new())
        .layer(auth::AuthorizeLayer(services.authority))
        .layer(anonymous::HoldSmallLayer)
        .service(services.routes.prepare());
    Router::new().fallback_service(grpc_web)
}

fn of_console(mut request: Request) -> Request {
    add_https_client(request.extensions_mut(), Protocol::Console);
    request
}
