//! Finds the operation of a request, and checks the caller's permissions before a long body is read.
//!
//! Axum's router does not fit here: Azure ignores the case of fixed segments and a slash at the end, a device may be called
//! `query`, and the console has pages at the same addresses.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, AUTHORIZATION};
use axum::http::request::Parts;
use axum::middleware::from_fn;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post_service;
use drover_base::device_json::ENTRY_BYTES_MAX;
use drover_cluster::Error;
use drover_cluster::admission::METERED_BYTES;
use drover_cluster::hub::audit::acting;
use drover_core::access::Permission;
use drover_core::audit::{Actor, Protocol, Record};
use drover_core::json::footprint;
use drover_edge::logins;
use drover_edge::peer::Peer;
use drover_edge::service::audit::actor;
use drover_edge::service::authorization::{Caller, Presented};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;
use tower::ServiceExt as _;

use super::request::Call;
use super::response::Answer;
use super::{Server, commands};
use crate::azure::paths::{fits, segments, variable};
use crate::azure::problem::{Code, NOT_FOUND, Problem, THROTTLED, UNAUTHORIZED, UNAVAILABLE};
use crate::azure::request::{check_version, query_item, read_ahead, read_leased};

/// Enough for a bulk call of 100 devices, each with the largest tags and desired properties.
const BULK_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a body waits while other bodies fill its caller's share.
const ROOM_PATIENCE: Duration = Duration::from_secs(5);
/// A stream that runs at the full rate keeps its policy slightly in debt. Without this wait, all its other requests would be refused.
const RATE_PATIENCE: Duration = Duration::from_millis(250);
const PEER: &str = "the listener adds it to every request";
const METHOD_NOT_ALLOWED: Code = Code(405_000, "GenericMethodNotAllowed");

/// One kind of request, who may send it, and the function that answers it.
pub(super) struct Operation {
    method: &'static str,
    path: &'static str,
    permissions: &'static [Permission],
    /// Whether a caller with a scope may send it.
    is_filtered: bool,
    answer: Box<dyn Fn(Call) -> BoxFuture<'static, Answer> + Send + Sync>,
}

/// `request`: such as `GET /devices/{device}`. The caller needs one of the `permissions`.
pub(super) fn operation<F: Future<Output = Answer> + Send + 'static>(
    request: &'static str,
    permissions: &'static [Permission],
    answer: fn(Call) -> F,
) -> Operation {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let answer = Box::new(move |call| answer(call).boxed());
    Operation { method, path, permissions, is_filtered: false, answer }
}

impl Operation {
    /// Admits callers with a scope. The operation must reach devices only through [`Call::cluster`], which enforces it.
    pub(super) fn filtered(self) -> Self {
        Self { is_filtered: true, ..self }
    }
}

struct Api {
    server: Server,
    operations: Vec<Operation>,
}

/// Serves the operations. Requests for other resources go to `others`.
pub(super) fn router(server: Server, operations: Vec<Operation>, others: Router) -> Router {
    let api = Arc::new(Api { server, operations });
    let own: Router =
        Router::new().fallback(answer).layer(from_fn(read_ahead)).with_state(Arc::clone(&api));
    // The router of devices has these paths, too, so requests for them never reach a fallback.
    let shared = commands::PATHS
        .into_iter()
        .fold(Router::new(), |shared, path| shared.route(path, post_service(own.clone())));
    shared.fallback(move |request: Request| {
        let routes = if api.is_meant(&request) { own.clone() } else { others.clone() };
        async move { routes.oneshot(request).await.into_response() }
    })
}

async fn answer(State(api): State<Arc<Api>>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let (operation, names) = api.find(&parts)?;
    let (cluster, caller) = (&api.server.cluster, api.authenticate(&parts));
    let address = parts.extensions.get::<Peer>().expect(PEER).address;
    let actor =
        Arc::new(actor(caller.as_ref().unwrap_or(&Caller::Anyone), address, Protocol::Https));
    let (method, uri) = (operation.method, parts.uri.clone());
    let answering = async { call(&api, (operation, names), caller?, parts, body).await };
    let answer = acting(Arc::clone(&actor), answering).await;
    if let Some(problem) = answer.as_ref().err().filter(|problem| problem.code == UNAUTHORIZED) {
        let asked = format!("{method} {}", uri.path());
        cluster.record(Record::refusal(Actor::clone(&actor), &asked, problem.text()));
    }
    answer
}

async fn call(
    api: &Api,
    (operation, names): (&Operation, Names),
    caller: Caller,
    parts: Parts,
    body: Body,
) -> Answer {
    caller.require(operation.permissions)?;
    let peer = parts.extensions.get::<Peer>().expect(PEER);
    logins::admit(&api.server.cluster, &peer.permit, &caller)
        .map_err(|refusal| Problem::new(THROTTLED, refusal.to_string()))?;
    let (limits, holder) = (api.server.cluster.back_ends(), caller.holder());
    let _slot = limits.calls.try_take(&holder, 1)?;
    let allowed = limits.throttle(&holder, RATE_PATIENCE).await;
    allowed.map_err(|throttled| Problem::new(THROTTLED, throttled.to_string()))?;
    let server =
        Server { cluster: api.server.cluster.within(caller.scope()), ..api.server.clone() };
    if !operation.is_filtered {
        server.cluster.check_unscoped()?;
    }
    check_version(query_item(parts.uri.query(), "api-version").unwrap_or_default())?;
    let bytes_max = if (operation.method, operation.path) == ("POST", "/devices") {
        BULK_BYTES_MAX
    } else {
        ENTRY_BYTES_MAX
    };
    let (body, _room) =
        read_leased(body, bytes_max, &limits.bodies, &holder, ROOM_PATIENCE).await?;
    limits.pace(&holder, body.len() / METERED_BYTES).await;
    // A method's payload stays text, and its call may wait for minutes.
    let is_method = operation.path.ends_with("/methods") || operation.path.ends_with("/{command}");
    let bytes = if is_method { 0 } else { footprint(&body) };
    let _memory = server.cluster.lease_json(|| caller.holder(), bytes).await?;
    let response = (operation.answer)(Call { server, caller, parts, names, body }).await?;
    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("no operation streams its response");
    let body = limits.hold_response(&holder, body);
    let body = body.map_err(|unread| Problem::new(UNAVAILABLE, unread.to_string()))?;
    Ok(Response::from_parts(head, Body::from(body)))
}

/// The variables of a path with their decoded values.
pub(super) type Names = Vec<(&'static str, String)>;

impl Api {
    /// Browsers ask for the console's pages with neither a token nor a version. Java's HTTP client accepts HTML, too.
    fn is_meant(&self, request: &Request) -> bool {
        let accepted = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
        let wants_page = accepted.is_some_and(|accepted| accepted.contains("text/html"))
            && query_item(request.uri().query(), "api-version").is_none();
        let resource = segments(request.uri().path()).next().unwrap_or_default();
        let mut resources = self.operations.iter().filter_map(|known| segments(known.path).next());
        !wants_page && resources.any(|known| known.eq_ignore_ascii_case(resource))
    }

    /// Of several operations that match, the one with the fewest variables is meant.
    fn find(&self, parts: &Parts) -> Result<(&Operation, Names), Problem> {
        let path = parts.uri.path();
        let known = self.operations.iter();
        let at_path: Vec<_> =
            known.filter_map(|known| Some((known, names(known.path, path)?))).collect();
        let methods: Vec<_> = at_path.iter().map(|(known, _)| known.method).collect();
        let matching = at_path.into_iter().filter(|(known, _)| parts.method == known.method);
        matching.min_by_key(|(_, names)| names.len()).ok_or_else(|| {
            if methods.is_empty() {
                return Problem::new(NOT_FOUND, "the hub has no operation at this path");
            }
            Problem::new(METHOD_NOT_ALLOWED, format!("use {} at this path", methods.join(" or ")))
        })
    }

    fn authenticate(&self, parts: &Parts) -> Result<Caller, Problem> {
        let Server { cluster, authorizer, .. } = &self.server;
        cluster.meta().ok_or(Error::NotInitialized)?;
        let authorization = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        if authorization.is_none_or(|token| token.starts_with("Bearer ")) {
            let text = "send the header Authorization with a SharedAccessSignature of an access policy: \
                        SDKs make it from what `drover policies connection-string` prints";
            return Err(Problem::new(UNAUTHORIZED, text));
        }
        let presented = Presented { authorization, certificate: None };
        Ok(authorizer.authenticate(presented, &cluster.trust(), cluster.now_s())?)
    }
}

/// `None` if the path does not match the pattern.
fn names(pattern: &'static str, path: &str) -> Option<Names> {
    let named = segments(pattern).zip(segments(path)).filter_map(|(wanted, given)| {
        Some((variable(wanted)?, percent_decode_str(given).decode_utf8_lossy().into_owned()))
    });
    fits(pattern, path).then(|| named.collect())
}
