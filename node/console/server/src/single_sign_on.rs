//! The two addresses of single sign-on. One sends the browser to an identity provider, and the provider sends it back to the other.
//!
//! Both end on the page that the person has asked for. After a failure that page shows the sign-in form with the reason.

use axum::Router;
use axum::extract::{Extension, Path, Query, State};
use axum::http::header::{CACHE_CONTROL, CONNECTION, LOCATION, REFERRER_POLICY};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::get;
use drover_base::client_log::{self, Who};
use drover_base::credentials::session::SCHEME;
use drover_cluster::Cluster;
use drover_edge::logins::{self, Login};
use drover_edge::origin::requested_host;
use drover_edge::peer::Peer;
use drover_edge::users::oidc::Attempt;
use drover_edge::users::single_sign_on;
use serde::Deserialize;

use super::browser::origin;
use super::cookies::{ATTEMPT, PROBLEM, SESSION};

/// The name of the provider follows. It shows which provider has answered, even without `iss` (RFC 9700, section 4.4.2.2).
const CALLBACK: &str = "/console/sso/callback";
/// A cookie has at most 4 KiB. These limits leave room for its encoding.
const NEXT_BYTES_MAX: usize = 2_000;
const PROBLEM_CHARACTERS_MAX: usize = 500;
/// Enough for a callback with all its waits and calls to the provider.
const CALLBACK_S_MAX: u64 = 120;

#[derive(Deserialize)]
struct Start {
    provider: String,
    /// The page that is shown afterwards.
    #[serde(default)]
    next: String,
}

/// The provider's answer (RFC 6749, section 4.1.2).
#[derive(Default, Deserialize)]
#[serde(default)]
struct Callback {
    state: String,
    code: String,
    iss: Option<String>,
    error: String,
    error_description: String,
}

pub(super) fn routes<S: Clone + Send + Sync + 'static>(cluster: Cluster) -> Router<S> {
    let routes = Router::new().route("/console/sso/start", get(start));
    routes.route(&format!("{CALLBACK}/{{provider}}"), get(finish)).with_state(cluster)
}

async fn start(
    State(cluster): State<Cluster>,
    Extension(peer): Extension<Peer>,
    Query(Start { provider, next }): Query<Start>,
    headers: HeaderMap,
) -> Response {
    // The cookie returns only to this host. The provider checks that the URL is registered.
    let host = requested_host(&headers).unwrap_or_default();
    let callback = format!("https://{host}{CALLBACK}/{provider}");
    let (attempt, next) = (Attempt::new(provider, callback), local(&next));
    match single_sign_on::begin(&cluster, &attempt).await {
        Ok(url) => {
            let kept = serde_json::to_string(&(attempt, next)).expect("it has only texts");
            redirect(&url, vec![ATTEMPT.set(&cluster, &kept)])
        }
        Err(problem) => redirect(next, vec![fail(&cluster, &peer, &headers, &problem.text)]),
    }
}

async fn finish(
    State(cluster): State<Cluster>,
    Extension(peer): Extension<Peer>,
    Path(provider): Path<String>,
    Query(callback): Query<Callback>,
    headers: HeaderMap,
) -> impl IntoResponse {
    // The connection may be that of a session that has just ended. If it were cut now, the browser would send the used code again.
    logins::watch(&cluster, &peer.permit, Login::Until(cluster.now_s() + CALLBACK_S_MAX));
    // It ends with the answer, so that callbacks cannot keep it open.
    ([(CONNECTION, "close")], redeem(cluster, peer, &provider, callback, headers).await)
}

async fn redeem(
    cluster: Cluster,
    peer: Peer,
    provider: &str,
    callback: Callback,
    headers: HeaderMap,
) -> Response {
    let kept = ATTEMPT.get(&cluster, &headers);
    let kept = kept.and_then(|kept| drover_core::json::from_str::<(Attempt, String)>(&kept).ok());
    let Some((attempt, next)) = kept.filter(|(attempt, _)| attempt.has_state(&callback.state))
    else {
        let text = "this sign-in has expired, or began in another browser or tab: try again";
        return redirect("/", vec![fail(&cluster, &peer, &headers, text)]);
    };
    let Callback { code, iss, error, error_description, .. } = callback;
    let token = if provider != attempt.provider {
        Err("this sign-in began at another identity provider: tell an administrator".to_owned())
    } else if error.is_empty() {
        let origin = origin(&peer, &headers);
        let token =
            single_sign_on::finish(&cluster, &attempt, &code, iss.as_deref(), &origin).await;
        token.map_err(|problem| problem.text)
    } else {
        Err(format!("the identity provider refused the sign-in: {error} {error_description}"))
    };
    let outcome = match token {
        Ok(token) => SESSION.set(&cluster, &format!("{SCHEME}{token}")),
        Err(text) => fail(&cluster, &peer, &headers, &text),
    };
    redirect(local(&next), vec![outcome, ATTEMPT.set(&cluster, "")])
}

/// Records a failure, and returns the cookie that reports it.
fn fail(cluster: &Cluster, peer: &Peer, headers: &HeaderMap, text: &str) -> (HeaderName, String) {
    let text = text.trim().chars().filter(|letter| !letter.is_control());
    let text: String = text.take(PROBLEM_CHARACTERS_MAX).collect();
    client_log::refused(peer.address, Who::Unknown, None, &text);
    origin(peer, headers).refuse(cluster, "single sign-on", &text);
    PROBLEM.set(cluster, &text)
}

fn redirect(to: &str, cookies: Vec<(HeaderName, String)>) -> Response {
    let headers = [(LOCATION, to), (CACHE_CONTROL, "no-store"), (REFERRER_POLICY, "no-referrer")];
    (StatusCode::SEE_OTHER, headers, AppendHeaders(cookies)).into_response()
}

/// The address, if it is a page of this console; otherwise the Overview.
///
/// Browsers take `//host` and `/\host` for other hosts, and skip tabs and line breaks in between.
fn local(next: &str) -> &str {
    let is_path = next.starts_with('/') && !next[1..].starts_with(['/', '\\']);
    let is_plain = next.len() <= NEXT_BYTES_MAX && next.bytes().all(|it| it.is_ascii_graphic());
    if is_path && is_plain { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_ends_on_no_other_host() {
        for page in ["/", "/alarms/pump%2Fai/hot?span=24h&q=a//b#note"] {
            assert_eq!(local(page), page);
        }
        let long = format!("/{}", "a".repeat(NEXT_BYTES_MAX));
        for other in [
            "",
            "https://evil",
            "//evil",
            "/\\evil",
            "/\t/evil",
            "\\/evil",
            "evil",
            "/a\r\nb:",
            &long,
        ] {
            assert_eq!(local(other), "/", "{other:?}");
        }
    }
}
