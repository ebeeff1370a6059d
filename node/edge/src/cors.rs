//! CORS for the JSON API: web pages of the origins in `api.origins` may call it, and those of other origins may not.
//!
//! A page brings its own token. No answer allows credentials, so browsers add neither cookies nor client certificates.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, CACHE_CONTROL, CONTENT_TYPE, ORIGIN,
    VARY,
};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use drover_base::client_log::{self, Who};
use drover_base::json_api;
use serde_json::json;

use crate::origin::{NOT_LISTED, is_from_here, listed};
use crate::peer::Peer;

/// Adds CORS to the routes of the JSON API.
pub fn allow(origins: &[String], routes: Router) -> Router {
    routes.route_layer(from_fn_with_state(Arc::<[String]>::from(origins), check))
}

async fn check(State(origins): State<Arc<[String]>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    if !headers.contains_key(ORIGIN) || is_from_here(headers) {
        return next.run(request).await;
    }
    let Some(origin) = listed(&origins, headers).cloned() else { return refuse(&request) };
    let is_preflight = request.method() == Method::OPTIONS;
    let mut response = if is_preflight { preflight() } else { next.run(request).await };
    let added = response.headers_mut();
    added.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    added.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    added.append(VARY, HeaderValue::from_static("origin"));
    response
}

fn preflight() -> Response {
    let headers = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        // The wildcard does not include `authorization`.
        (ACCESS_CONTROL_ALLOW_HEADERS, "authorization, *"),
        // A removed origin is refused at once, because each call is checked, too.
        (ACCESS_CONTROL_MAX_AGE, "7200"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

/// A browser hides this answer from the page, so the log has the reason, too.
fn refuse(request: &Request) -> Response {
    if let Some(peer) = request.extensions().get::<Peer>() {
        client_log::refused(peer.address, Who::Unknown, None, &NOT_LISTED);
    }
    let problem = json!({
        "title": "Forbidden",
        "status": 403,
        "detail": NOT_LISTED,
        "code": "PERMISSION_DENIED",
        "reason": "ORIGIN_NOT_ALLOWED",
    });
    let headers = [(CONTENT_TYPE, json_api::PROBLEM), (CACHE_CONTROL, "no-store")];
    (StatusCode::FORBIDDEN, headers, problem.to_string()).into_response()
}
