//! Sessions of the console. Every node can check the cookie of a session. It ends at sign-out, after 12 idle hours, and after
//! 7 days.
//!
//! | sign-in | with | the cookie has |
//! |---|---|---|
//! | name and password of a user | the form of the console | the token of a stored session |
//! | an identity provider | [`single_sign_on`](super::single_sign_on) | the same |
//! | name and key of a policy | the form of the console | claims that the key has signed |
//! | a link, once | `drover console` | the same |
//! | a client certificate of a policy | nothing to type | the same |
//!
//! Web pages of other hosts cannot use the session (S-28): the cookie is `SameSite=Strict`, and a call must come from a
//! page of this host.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Extension, Request, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use drover_base::client_log::{self, Who};
use drover_base::credentials::console::{Claims, Purpose};
use drover_base::credentials::session::SCHEME;
use drover_base::tls::ClientAuthority;
use drover_base::user_input;
use drover_cluster::Cluster;
use drover_core::audit::{ActorKind, Record};
use drover_core::definitions::Kind;
use drover_core::refusal::Class;
use drover_edge::logins;
use drover_edge::origin::is_from_here;
use drover_edge::peer::Peer;
use drover_edge::service::authorization::{Caller, UsedKey, unauthenticated};
use drover_edge::service::console_tokens::{is_revoked, revoke};
use drover_edge::service::problem::Problem;
use drover_edge::users::local;
use drover_edge::users::sessions::{IDLE_S, Origin};
use rustls::pki_types::UnixTime;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::branding;
use super::browser::origin;
use super::cookies::{PROBLEM, SESSION, decode};

/// The largest request of a sign-in.
const ENTRY_BYTES_MAX: usize = 8 * 1024;
/// The console must open even if the cluster cannot commit a renewal now.
const RENEWAL_WAIT: Duration = Duration::from_secs(1);

/// What sign-ins are checked against. Cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    pub cluster: Cluster,
    /// The names of the hub. The console shows the first one.
    pub host_names: Arc<[String]>,
    /// The CA for client certificates of policies.
    pub clients: Option<ClientAuthority>,
    /// The time zone of the plant, by its IANA name.
    pub time_zone: Arc<str>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Entry {
    Password { user: String, password: String },
    Key { policy: String, key: String },
    Link { link: String },
}

/// A valid session.
struct Signed {
    caller: Caller,
    /// The value of its cookie from now on.
    cookie: String,
}

pub(super) fn routes<S: Clone + Send + Sync + 'static>(sessions: Sessions) -> Router<S> {
    Router::new()
        .route("/console/session", get(show).post(enter).delete(leave))
        .layer(DefaultBodyLimit::max(ENTRY_BYTES_MAX))
        .with_state(sessions)
}

/// Who is signed in, or else how to sign in. Renews the session, so that it lasts while somebody looks.
async fn show(
    State(sessions): State<Sessions>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    let signed = sessions.of_cookie(&headers).or_else(|| {
        let claims = sessions.of_certificate(&peer)?;
        sessions.open(claims, "certificate", &origin(&peer, &headers)).ok()
    });
    let Some(signed) = signed else { return sessions.choices(&headers) };
    if let Some(user) = signed.caller.user() {
        // The next request tries again.
        timeout(RENEWAL_WAIT, user.renew(&sessions.cluster)).await.ok();
    }
    sessions.welcome(&signed, &peer)
}

async fn enter(
    State(sessions): State<Sessions>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: axum::body::Bytes,
) -> Response {
    if !is_from_here(&headers) {
        return refuse(StatusCode::FORBIDDEN, "Web pages of other hosts cannot sign in.");
    }
    // A form of another host cannot send this type.
    if headers.get(CONTENT_TYPE).is_none_or(|it| !it.as_bytes().starts_with(b"application/json")) {
        return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, "Send Content-Type: application/json.");
    }
    let Ok(entry) = drover_core::json::from_slice::<Entry>(&body) else {
        let text = "Send JSON with user and password, with policy and key, or with link.";
        return refuse(StatusCode::BAD_REQUEST, text);
    };
    if sessions.cluster.meta().is_none() {
        let text = "There is no cluster yet. `drover cluster init` creates one.";
        return refuse(StatusCode::CONFLICT, text);
    }
    match sessions.authenticate(entry, &origin(&peer, &headers)).await {
        Ok(signed) => sessions.welcome(&signed, &peer),
        Err(Problem { class, text, .. }) => {
            let failed = "a sign-in to the console failed";
            client_log::refused(peer.address, Who::Unknown, None, &failed);
            let status = if class == Class::Unauthenticated {
                StatusCode::UNAUTHORIZED
            } else if class == Class::Exhausted {
                StatusCode::TOO_MANY_REQUESTS
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            };
            refuse(status, &text)
        }
    }
}

async fn leave(
    State(sessions): State<Sessions>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    if !is_from_here(&headers) {
        return refuse(StatusCode::FORBIDDEN, "Web pages of other hosts cannot end a session.");
    }
    let (cluster, origin) = (&sessions.cluster, origin(&peer, &headers));
    let unrecorded = match sessions.of_cookie(&headers).map(|signed| signed.caller) {
        Some(Caller::User(user)) => {
            user.sign_out(cluster, &origin).await.err().map(|_| "end it on the page Account")
        }
        Some(Caller::Policy { name, session: Some(claims), .. }) => {
            cluster.record(Record::sign_out(origin.actor(ActorKind::Policy, &name)));
            revoke(&claims, cluster).await.err().map(|_| "replace the key of the policy")
        }
        Some(_) | None => None,
    };
    let cleared = [SESSION.set(cluster, "")];
    let Some(advice) = unrecorded else { return (cleared, StatusCode::NO_CONTENT).into_response() };
    let text = format!(
        "This browser is signed out, but the cluster could not record it. If the session may have been copied, {advice}."
    );
    (cleared, refuse(StatusCode::SERVICE_UNAVAILABLE, &text)).into_response()
}

impl Sessions {
    /// Lets a call of the API use the session, if it has no credential of its own. The error says why it may not.
    pub(super) fn authorize(&self, request: &mut Request) -> Result<(), &'static str> {
        let headers = request.headers();
        let cookie = SESSION.get(&self.cluster, headers);
        let Some(cookie) = cookie.filter(|_| !headers.contains_key(AUTHORIZATION)) else {
            return Ok(());
        };
        if !is_from_here(headers) {
            return Err("Web pages of other hosts cannot use this session.");
        }
        if cookie.starts_with(SCHEME) {
            let token = HeaderValue::try_from(cookie).ok();
            request.headers_mut().extend(token.map(|token| (AUTHORIZATION, token)));
        } else if let Some(claims) = self.claims(&cookie) {
            request.extensions_mut().insert(Arc::new(claims));
        }
        Ok(())
    }

    async fn authenticate(&self, entry: Entry, origin: &Origin) -> Result<Signed, Problem> {
        let (claims, how) = match entry {
            Entry::Password { user, password } => {
                return self
                    .of_user(&local::sign_in(&self.cluster, (&user, &password), origin).await?);
            }
            Entry::Key { policy, key } => (self.by_key(policy, &key), "key"),
            Entry::Link { link } => (self.by_link(&link).await, "link"),
        };
        let claims = claims.map_err(|text| {
            origin.refuse(&self.cluster, &format!("sign-in with a {how}"), text);
            unauthenticated(text)
        })?;
        self.open(claims, how, origin)
    }

    fn by_key(&self, policy: String, key: &str) -> Result<Claims, &'static str> {
        let wrong = "No access policy has this name and key.";
        let key = user_input::base64(key).and_then(drover_core::device::Key::new).ok_or(wrong)?;
        let session = Claims::new(policy, key, self.cluster.now_s());
        self.verify(Purpose::Session, &session.token(Purpose::Session, session.ends_s)).ok_or(wrong)
    }

    async fn by_link(&self, link: &str) -> Result<Claims, &'static str> {
        let wrong = "This link is not valid any more. `drover console` prints a new one.";
        let link =
            decode(link).and_then(|token| self.verify(Purpose::Link, &token)).ok_or(wrong)?;
        match revoke(&link, &self.cluster).await {
            Ok(true) => Ok(Claims::new(link.policy, link.key, self.cluster.now_s())),
            Ok(false) => Err("This link was used before. `drover console` prints a new one."),
            Err(_) => {
                Err("The cluster cannot record the use of this link now. Sign in with a key.")
            }
        }
    }

    /// Records the sign-in of a policy's holder.
    fn open(&self, claims: Claims, how: &str, origin: &Origin) -> Result<Signed, Problem> {
        self.cluster.record(Record::sign_in(origin.actor(ActorKind::Policy, &claims.policy), how));
        self.of_policy(claims).ok_or_else(|| unauthenticated("There is no such access policy."))
    }

    fn of_cookie(&self, headers: &HeaderMap) -> Option<Signed> {
        let cookie = SESSION.get(&self.cluster, headers)?;
        match cookie.strip_prefix(SCHEME) {
            Some(token) => self.of_user(token).ok(),
            None => self.of_policy(self.claims(&cookie)?),
        }
    }

    fn of_user(&self, token: &str) -> Result<Signed, Problem> {
        let caller = Caller::of_session(&self.cluster, token)?;
        Ok(Signed { caller, cookie: format!("{SCHEME}{token}") })
    }

    fn of_policy(&self, claims: Claims) -> Option<Signed> {
        let (name, expires_s) = (claims.policy.clone(), claims.ends_s);
        let policy = self.cluster.trust().policies.get(&name)?.clone();
        let cookie = claims.token(Purpose::Session, self.cluster.now_s() + IDLE_S);
        let session = Some(Arc::new(claims));
        let caller = Caller::Policy { name, policy, key: UsedKey::Unknown, expires_s, session };
        Some(Signed { caller, cookie })
    }

    fn claims(&self, cookie: &str) -> Option<Claims> {
        self.verify(Purpose::Session, cookie).filter(|claims| !is_revoked(claims, &self.cluster))
    }

    /// The session does not outlive the certificate.
    fn of_certificate(&self, peer: &Peer) -> Option<Claims> {
        let now_s = self.cluster.now_s();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
        let authenticated = self.clients.as_ref()?.authenticated(
            peer.address,
            peer.certificates.as_deref()?,
            now,
        )?;
        let key = self.cluster.trust().policies.get(&*authenticated.common_name)?.primary.clone();
        let mut session = Claims::new(authenticated.common_name.to_string(), key, now_s);
        session.ends_s = session.ends_s.min(authenticated.until_s);
        Some(session)
    }

    fn verify(&self, purpose: Purpose, token: &str) -> Option<Claims> {
        Claims::verify(&self.cluster.trust(), purpose, token, self.cluster.now_s()).ok()
    }

    /// Sets the cookie of a session, and says who that is.
    fn welcome(&self, Signed { caller, cookie }: &Signed, peer: &Peer) -> Response {
        // If the port has no permit for it, the connection continues and may be closed for another one.
        logins::admit(&self.cluster, &peer.permit, caller).ok();
        let name = self.cluster.meta().map(|meta| meta.name.clone()).unwrap_or_default();
        let caller = caller.describe();
        let said = json!({
            "name": caller.name,
            "fullName": caller.full_name,
            "role": caller.role,
            "permissions": caller.permissions,
            "deviceKeys": caller.device_keys,
            "scope": caller.scope,
            "provider": caller.provider,
            "id": caller.session,
            "hub": if name.is_empty() { self.host_name() } else { &name },
            "brand": branding::describe(&self.cluster),
            "zone": &*self.time_zone,
            "timeZone": caller.time_zone,
            "startDashboard": caller.start_dashboard,
            "map": branding::describe_map(&self.cluster),
            "now": self.cluster.now().get(),
        });
        let headers = [SESSION.set(&self.cluster, cookie), (CACHE_CONTROL, "no-store".to_owned())];
        (headers, Json(said)).into_response()
    }

    /// What the sign-in page offers, and why the last single sign-on has failed.
    fn choices(&self, headers: &HeaderMap) -> Response {
        let providers = self.cluster.all_definitions(Kind::IdentityProvider);
        let providers = providers.iter().map(|stored| {
            let label = stored.identity_provider().and_then(|provider| provider.label.as_ref());
            json!({ "name": stored.name, "label": label.unwrap_or(&stored.name) })
        });
        let users = self.cluster.definitions(Kind::User, None, 1);
        let problem = PROBLEM.get(&self.cluster, headers);
        let said = json!({
            "providers": providers.collect::<Vec<_>>(),
            "hasUsers": users.is_ok_and(|users| !users.is_empty()),
            "problem": problem,
            "brand": branding::describe(&self.cluster),
        });
        let shown = problem.map(|_| [PROBLEM.set(&self.cluster, "")]);
        (StatusCode::UNAUTHORIZED, [(CACHE_CONTROL, "no-store")], shown, Json(said)).into_response()
    }

    fn host_name(&self) -> &str {
        self.host_names.first().map_or("localhost", String::as_str)
    }
}

pub(super) fn refuse(status: StatusCode, text: &str) -> Response {
    (status, [(CACHE_CONTROL, "no-store")], text.to_owned()).into_response()
}
