//! The console: what people see of the hub in a browser, on the HTTPS port of every node.
//!
//! The console is a client of the public API. This module serves its files ([`files`]) and keeps its sessions
//! ([`session`]). A call of the API carries its session as a header or an extension,
//! so permissions are checked in one place for all clients.

mod branding;
mod browser;
mod cookies;
mod files;
mod session;
mod single_sign_on;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use drover_cluster::Cluster;
use tower::ServiceExt as _;
use tower::util::MapResponseLayer;

pub use files::page;
pub use session::Sessions;

/// Calls of the API as gRPC-web. Unlike those of the JSON API, they may use the session.
const API: &str = "/drover.admin.v1.";
/// The number of the node that answers.
const NODE: HeaderName = HeaderName::from_static("drover-node");
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

#[derive(Clone)]
struct Console {
    sessions: Sessions,
    api: Router,
}

/// The console with its session. `api`: the public API as gRPC-web.
pub fn routes(sessions: Sessions, api: Router) -> Router {
    let console = Console { sessions: sessions.clone(), api };
    Router::new()
        .merge(single_sign_on::routes(sessions.cluster.clone()))
        .merge(branding::routes(sessions.cluster.clone()))
        .merge(session::routes(sessions))
        .route("/console/{*name}", get(files::file))
        .fallback(answer)
        .with_state(console)
}

async fn answer(State(console): State<Console>, mut request: Request) -> Response {
    if !request.uri().path().starts_with(API) {
        return page_of(&request, &console.sessions.cluster);
    }
    if let Err(problem) = console.sessions.authorize(&mut request) {
        return session::refuse(StatusCode::FORBIDDEN, problem);
    }
    console.api.oneshot(request).await.into_response()
}

/// Adds the headers that each answer of the API has on the HTTPS port, as gRPC-web and as JSON.
pub fn with_api_headers(api: Router, node: u32) -> Router {
    let node = HeaderValue::from(node);
    api.layer(MapResponseLayer::new(move |mut response: Response| {
        let headers = response.headers_mut();
        headers.insert(NODE, node.clone());
        // Otherwise nginx holds back the messages of a stream until its buffer is full.
        headers.insert(BUFFERING, HeaderValue::from_static("no"));
        response
    }))
}

/// The console reads the address by itself. Programs that ask for something that does not exist are told so.
fn page_of(request: &Request, cluster: &Cluster) -> Response {
    let shown = files::is_browser(request.headers()).then(|| page(cluster)).flatten();
    let shown = shown.map(IntoResponse::into_response);
    shown.unwrap_or_else(|| {
        (
            StatusCode::NOT_FOUND,
            "there is nothing at this address of a hub, and it takes no events by HTTP\n",
        )
            .into_response()
    })
}
