//! The API for browsers: the same services as gRPC-web, which needs neither HTTP/2 nor trailers, and as [`json`].
//!
//! The HTTPS port serves them. Calls are authorized exactly like those of the gRPC port.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::routing::any;
use drover_base::json_api::PREFIX;
use drover_core::audit::Protocol;
use tonic_web::GrpcWebLayer;
use tower::ServiceBuilder;

use super::listener::add_https_client;
use super::{Services, anonymous, auth, json};

/// Answers every path. Each request must carry its [`Peer`](drover_edge::peer::Peer).
pub fn browser(mut services: Services) -> Router {
    services.routes = services.routes.prepare();
    let grpc_web = ServiceBuilder::new()
        .map_request(of_console)
        .layer(GrpcWebLayer::new())
        .layer(auth::AuthorizeLayer(Arc::clone(&services.authority)))
        .layer(anonymous::HoldSmallLayer)
        .service(services.routes.clone());
    Router::new()
        .route(&format!("{PREFIX}{{*method}}"), any(json::answer))
        .fallback_service(grpc_web)
        .with_state(services)
}

fn of_console(mut request: Request) -> Request {
    add_https_client(request.extensions_mut(), Protocol::Console);
    request
}
