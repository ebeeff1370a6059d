//! The API as HTTP and JSON: `/api/v1/SERVICE/METHOD` becomes a call of gRPC (decision 106).
//!
//! The call passes the same layers as any other, so permissions, scopes, limits and the audit log cannot differ. Its
//! request is converted only when the service reads it, which is after those layers have admitted the caller.
//! [`drover_base::json_api`] has the mapping of messages.

mod problem;
mod request;
mod response;

use std::convert::Infallible;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use drover_base::credentials::{OMIT_SECRETS, session};
use drover_base::json_api::{self, Method, PREFIX};
use drover_cluster::admission::Holder;
use drover_core::audit::Protocol;
use drover_edge::service::authorization::Caller;
use futures::future::BoxFuture;
use futures::{TryFutureExt as _, stream};
use http::header::{ALLOW, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer as _, Service as _, service_fn};

use self::problem::Problem;
use self::request::Input;
use self::response::{Framing, Output};
use super::{Services, anonymous, auth, listener, status};

const JSON: &str = "application/json";
const POLICY_SCHEME: &str = "SharedAccessSignature ";
const HOW_TO_AUTHENTICATE: &str = "send `authorization: Bearer TOKEN`, with a token from `drover policies token` or from \
     SignIn/SignInWithPassword";

/// Answers every path below [`PREFIX`]. Each request must carry its [`Peer`](drover_edge::peer::Peer).
pub fn json_routes(mut services: Services) -> Router {
    services.routes = services.routes.prepare();
    Router::new()
        .route(PREFIX, any(answer))
        .route(&format!("{PREFIX}{{*method}}"), any(answer))
        .with_state(services)
}

async fn answer(State(services): State<Services>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let input = Input::new(&parts, body);
    let mut response = route(services, Request::from_parts(parts, ()), input.clone()).await;
    input.discard().await;
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn route(services: Services, request: Request<()>, input: Input) -> Response {
    let name = request.uri().path().strip_prefix(PREFIX).unwrap_or_default();
    let (is_get, is_post) =
        (request.method() == http::Method::GET, request.method() == http::Method::POST);
    if name == "openapi.json" {
        let document = || ([(CONTENT_TYPE, JSON)], json_api::openapi()).into_response();
        return if is_get { document() } else { not_allowed("GET") };
    }
    let Some(method) = json_api::method(name) else {
        let text = format!("there is no method {name}: {PREFIX}openapi.json lists them");
        let unknown = status::refused(Code::NotFound, "UNKNOWN_METHOD", &text);
        return Problem::of(&unknown).into_response();
    };
    if is_post || (is_get && method.is_read) {
        let called = call(services, method, request, input).await;
        called.unwrap_or_else(|status| Problem::of_call(method, &status).into_response())
    } else {
        not_allowed(if method.is_read { "GET, POST" } else { "POST" })
    }
}

fn not_allowed(allowed: &'static str) -> Response {
    let text = format!("this path takes only: {allowed}");
    let status = status::refused(Code::InvalidArgument, "METHOD_NOT_ALLOWED", &text);
    let problem = Problem::of(&status).with_status(StatusCode::METHOD_NOT_ALLOWED);
    ([(ALLOW, allowed)], problem).into_response()
}

async fn call(
    services: Services,
    method: &'static Method,
    mut request: Request<()>,
    input: Input,
) -> Result<Response, Status> {
    let (framing, cluster) = (Framing::of(method, request.headers()), services.cluster.clone());
    let is_stranger = !method.is_open() && !request.headers().contains_key(AUTHORIZATION);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = Uri::from_static(method.grpc_path.as_str());
    *request.headers_mut() = grpc_headers(request.headers());
    listener::add_https_client(request.extensions_mut(), Protocol::Https);
    let Ok(response) = forward(services, method, request, input).await;
    let (mut parts, body) = response.into_parts();
    match Status::from_header_map(&parts.headers) {
        Some(refused) if is_stranger && refused.code() == Code::Unauthenticated => {
            return Err(status::refused(refused.code(), "UNAUTHENTICATED", HOW_TO_AUTHENTICATE));
        }
        Some(failed) => return Err(failed),
        None => {}
    }
    let holder = parts.extensions.remove::<Holder>().unwrap_or(Holder::Hub);
    let output = Output::new(method, body, cluster, holder);
    match framing {
        Some(framing) => output.stream(framing).await,
        None => output.whole().await,
    }
}

/// Passes a call through the layers of gRPC, which are always ready. The response carries the caller's [`Holder`].
fn forward(
    services: Services,
    method: &'static Method,
    request: Request<()>,
    input: Input,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    let Services { cluster, authority, mut routes, request_bytes_max } = services;
    let bytes_max = if method.is_open() { anonymous::REQUEST_BYTES_MAX } else { request_bytes_max };
    let admitted = service_fn(move |request: Request<()>| {
        let holder = request.extensions().get::<Caller>().map_or(Holder::Hub, Caller::holder);
        let message = input.clone().encode(method, bytes_max, cluster.clone(), holder.clone());
        let request = request.map(|()| axum::body::Body::from_stream(stream::once(message)));
        routes.call(request).map_ok(move |mut response: Response<Body>| {
            response.extensions_mut().insert(holder);
            response
        })
    });
    auth::AuthorizeLayer(authority).layer(anonymous::HoldSmallLayer.layer(admitted)).call(request)
}

/// Only these headers reach the services.
fn grpc_headers(given: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    if let Some(value) = given.get(AUTHORIZATION) {
        headers.insert(AUTHORIZATION, of_bearer(value).unwrap_or_else(|| value.clone()));
    }
    if let Some(value) = given.get(OMIT_SECRETS) {
        headers.insert(OMIT_SECRETS, value.clone());
    }
    headers
}

/// Gives a bearer token the scheme that it has in gRPC, where `Bearer` is the bootstrap token.
fn of_bearer(value: &HeaderValue) -> Option<HeaderValue> {
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    let token = scheme.eq_ignore_ascii_case("bearer").then_some(token.trim_start())?;
    let scheme = if token.starts_with(POLICY_SCHEME) || token.starts_with(session::SCHEME) {
        ""
    } else if token.contains("sig=") {
        POLICY_SCHEME
    } else {
        session::SCHEME
    };
    HeaderValue::try_from(format!("{scheme}{token}")).ok()
}

#[cfg(test)]
mod tests {
    use http::header::COOKIE;

    use super::*;

    #[test]
    fn a_bearer_token_is_that_of_a_policy_or_of_a_session() {
        let of_policy = "SharedAccessSignature sr=hub&sig=x";
        for (given, expected) in [
            ("Bearer SharedAccessSignature sr=hub&sig=x", of_policy),
            ("bearer sr=hub&sig=x", of_policy),
            (of_policy, of_policy),
            ("Bearer 0a1b", "Session 0a1b"),
            ("Session 0a1b", "Session 0a1b"),
        ] {
            let value = HeaderValue::from_static(given);
            let given = HeaderMap::from_iter([(AUTHORIZATION, value.clone()), (COOKIE, value)]);
            let passed = grpc_headers(&given);
            assert_eq!(passed[AUTHORIZATION], expected);
            assert!(!passed.contains_key(COOKIE));
        }
    }
}
