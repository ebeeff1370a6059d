//! `POST /ingest/TOPIC`: a publish without a session, for webhooks and for devices without MQTT.

use axum::extract::{Extension, Path, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_cluster::wire::publication::Publication;
use drover_core::broker::topic::check_topic;
use drover_core::json::check_body;
use drover_edge::auth::OpenError;
use drover_edge::auth::requests::RequestError;
use drover_edge::origin::is_from_here;
use drover_edge::peer::Peer;
use drover_types::agent::{self, Verdict};
use metrics::counter;

use super::{Server, bodies};
use crate::azure::problem::{ARGUMENT_INVALID, Code, MESSAGE_TOO_LARGE, Problem, UNAUTHORIZED};
use crate::metrics::HTTPS_MESSAGES;

/// As for a packet of MQTT.
const BODY_BYTES_MAX: usize = 1024 * 1024;
const FORBIDDEN: Code = Code(403_000, "GenericForbidden");
const HOW_TO_LOG_IN: &str =
    "send Authorization: Basic with a device's id and password, or Bearer with its token";

/// Success: the message is durable on a majority.
pub(super) async fn publish(
    State(server): State<Server>,
    Extension(peer): Extension<Peer>,
    Path(topic): Path<String>,
    request: Request,
) -> Response {
    match store(&server, &peer, topic, request).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        // Some clients send their password only after this challenge.
        Err(problem) if problem.code == UNAUTHORIZED => {
            ([(WWW_AUTHENTICATE, "Basic realm=\"ingest\"")], problem).into_response()
        }
        Err(problem) => problem.into_response(),
    }
}

async fn store(
    server: &Server,
    peer: &Peer,
    topic: String,
    request: Request,
) -> Result<(), Problem> {
    let (parts, body) = request.into_parts();
    if !is_from_here(&parts.headers) {
        return Err(Problem::new(FORBIDDEN, "web pages of other hosts may not call the hub"));
    }
    check_topic(&topic).map_err(|wrong| Problem::new(ARGUMENT_INVALID, wrong.to_string()))?;
    let login = login(&parts.headers);
    let (user, password) = login.ok_or_else(|| Problem::new(UNAUTHORIZED, HOW_TO_LOG_IN))?;
    let Server { cluster, authenticator, .. } = server;
    let admitted = Box::pin(authenticator.admit_request(peer, &user, &password)).await;
    let (authenticated, device_type, rights) = admitted.map_err(|error| match error {
        OpenError::Denied => RequestError::Denied,
        OpenError::Unavailable => RequestError::Unavailable,
    })?;
    let (payload, _room) =
        bodies::read(cluster, &authenticated.device, body, BODY_BYTES_MAX).await?;
    check_body(&payload).map_err(|invalid| Problem::new(MESSAGE_TOO_LARGE, invalid.problem))?;
    let content_type = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let publication = Publication {
        qos: 1,
        content_type: content_type.map(str::to_owned),
        ..Publication::new(authenticated.device.clone(), &topic, payload)
    };
    let (catalogs, decoders) = (authenticator.catalogs(), authenticator.decoders());
    let is_isolated = rights.is_isolated();
    let storing = agent::ingest(
        cluster,
        catalogs,
        decoders,
        authenticated,
        &device_type,
        is_isolated,
        publication,
    );
    let verdict = Box::pin(storing).await?;
    if verdict == Verdict::TooLarge {
        let text = "the message is too large for its decoder: send it in parts";
        return Err(Problem::new(MESSAGE_TOO_LARGE, text));
    }
    if verdict != Verdict::Accepted {
        rights.note_denied(&topic);
        return Err(Problem::new(FORBIDDEN, "the device's type does not grant this topic"));
    }
    counter!(HTTPS_MESSAGES).increment(1);
    Ok(())
}

/// A user name and a password. A token is a user name without a password, as in MQTT.
fn login(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Some((value.trim().to_owned(), Vec::new()));
    }
    let pair =
        STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
    let pair = String::from_utf8(pair).ok()?;
    let (user, password) = pair.split_once(':')?;
    // Ids may have a colon, which would end the user name (RFC 7617).
    Some((user.replace("%3A", ":"), password.into()))
}
