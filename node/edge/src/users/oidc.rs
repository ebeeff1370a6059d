//! The authorization code flow of OpenID Connect (Core 1.0, section 3.1), with PKCE (RFC 7636).
//!
//! The hub stores nothing between the two halves of a sign-in. The browser keeps a random seed in a cookie, and `state`, `nonce`
//! and the code verifier are hashes of it (section 15.5.2). So any node can finish a sign-in that another one began.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_base::credentials::session;
use drover_cluster::error::with_causes;
use drover_core::definitions::IdentityProvider;
use futures::future::BoxFuture;
use openidconnect::core::{
    CoreAuthDisplay, CoreAuthenticationFlow, CoreClaimName, CoreClaimType, CoreClient,
    CoreClientAuthMethod, CoreGrantType, CoreJsonWebKey, CoreJweContentEncryptionAlgorithm,
    CoreJweKeyManagementAlgorithm, CoreResponseMode, CoreResponseType, CoreSubjectIdentifierType,
};
use openidconnect::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use openidconnect::http::request::{Builder, Request};
use openidconnect::url::form_urlencoded::{Serializer, byte_serialize};
use openidconnect::{
    AdditionalProviderMetadata, AsyncHttpClient, ClientId, CsrfToken, HttpRequest, HttpResponse,
    IssuerUrl, Nonce, PkceCodeChallenge, PkceCodeVerifier, ProviderMetadata, RedirectUrl, Scope,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::id_token;
use crate::provisioning::outbound::{CA_OPTIONS, Outbound};

/// How long a provider's endpoints and keys are cached.
const DISCOVERY_LIFE: Duration = Duration::from_mins(1);
/// How long a failure to fetch them is cached.
const FAILURE_LIFE: Duration = Duration::from_secs(2);
/// The claims that can name a user, the best first.
const NAME_CLAIMS: [&str; 4] = ["preferred_username", "email", "upn", "cognito:username"];

type Metadata = ProviderMetadata<
    Extensions,
    CoreAuthDisplay,
    CoreClientAuthMethod,
    CoreClaimName,
    CoreClaimType,
    CoreGrantType,
    CoreJweContentEncryptionAlgorithm,
    CoreJweKeyManagementAlgorithm,
    CoreJsonWebKey,
    CoreResponseMode,
    CoreResponseType,
    CoreSubjectIdentifierType,
>;
/// The result of a discovery with its time. Concurrent sign-ins wait for the same one.
type Discovery = OnceCell<(Instant, Result<Metadata, String>)>;
/// An issuer, and the certificates that are trusted for it.
type Issuer = (String, Option<String>);

static OUTBOUND: LazyLock<Outbound> = LazyLock::new(Outbound::default);
static DISCOVERIES: Mutex<BTreeMap<Issuer, Arc<Discovery>>> = Mutex::new(BTreeMap::new());

/// The metadata of a provider that the library does not know.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Extensions {
    #[serde(rename = "authorization_response_iss_parameter_supported")]
    sends_issuer: Option<bool>,
}

impl AdditionalProviderMetadata for Extensions {}

/// A sign-in that has begun. Only the browser that began it may know this.
#[derive(Serialize, Deserialize)]
pub struct Attempt {
    /// The name of the identity provider.
    pub provider: String,
    /// The URL to which the provider sends the browser back.
    callback: String,
    seed: String,
}

impl Attempt {
    pub fn new(provider: String, callback: String) -> Self {
        Self { provider, callback, seed: session::generate() }
    }

    /// Whether a callback with this `state` belongs to this attempt.
    pub fn has_state(&self, state: &str) -> bool {
        session::digest(state) == session::digest(&self.derive("state"))
    }

    fn derive(&self, purpose: &str) -> String {
        session::digest(&format!("{purpose} {}", self.seed))
    }

    /// The provider's page at which the person signs in.
    pub(super) async fn url(&self, provider: &IdentityProvider) -> Result<String, String> {
        let metadata = discover(provider).await?;
        let mut scopes: Vec<_> = provider.request_scopes.iter().cloned().map(Scope::new).collect();
        if scopes.is_empty() {
            // Some providers refuse a scope that they do not know.
            let known = metadata.scopes_supported().into_iter().flatten();
            scopes.extend(["profile", "email"].map(|name| Scope::new(name.to_owned())));
            scopes.extend(known.filter(|scope| scope.as_str() == "groups").cloned());
        }
        let (state, nonce) =
            (CsrfToken::new(self.derive("state")), Nonce::new(self.derive("nonce")));
        let verifier = PkceCodeVerifier::new(self.derive("verifier"));
        let callback = RedirectUrl::new(self.callback.clone());
        let callback = callback.map_err(failure("the address of the console is not valid"))?;
        let id = ClientId::new(provider.client_id.clone());
        let client =
            CoreClient::from_provider_metadata(metadata, id, None).set_redirect_uri(callback);
        let request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier));
        Ok(request.add_scopes(scopes).url().0.into())
    }

    /// Redeems the code, and checks the ID token: signature, issuer, audience, expiry and nonce.
    pub(super) async fn redeem(
        &self,
        provider: &IdentityProvider,
        code: &str,
        issuer: Option<&str>,
    ) -> Result<Person, String> {
        let metadata = discover(provider).await?;
        // A provider must not get the code of another one (RFC 9207, section 2.4).
        let sends_issuer = metadata.additional_metadata().sends_issuer == Some(true);
        if issuer.map_or(sends_issuer, |issuer| issuer != provider.issuer) {
            return Err(format!(
                "the answer does not name the issuer {}: tell an administrator",
                provider.issuer
            ));
        }
        let tokens = Box::pin(self.tokens(provider, &metadata, code))
            .await
            .map_err(|reason| format!("the identity provider did not redeem the code: {reason}"))?;
        let token = text(&tokens, "id_token").ok_or("the identity provider sent no ID token")?;
        let nonce = Nonce::new(self.derive("nonce"));
        let verify = |metadata: &Metadata| {
            let algorithms = metadata.id_token_signing_alg_values_supported();
            id_token::verify(token, provider, metadata.jwks(), algorithms, &nonce)
        };
        let mut verified = verify(&metadata);
        if verified.is_err() {
            // Some providers use a new key as soon as they publish it.
            verified = verify(&fetch(provider).await?);
        }
        let mut claims = verified?;
        if let Some((url, token)) = metadata.userinfo_endpoint().zip(text(&tokens, "access_token"))
        {
            claims = complete(provider, claims, url.as_str(), token).await?;
        }
        let is_left_out =
            find(&claims, &format!("_claim_names.{}", provider.groups_claim)).is_some();
        let subject = text(&claims, "sub").ok_or("the ID token has no subject")?;
        let person = Person::new(provider, subject, &claims);
        if is_left_out && person.groups.is_empty() && provider.rights(&[]).is_none() {
            return Err("the identity provider has left out your groups: ask an administrator to let it send only those that are assigned to the hub".to_owned());
        }
        Ok(person)
    }

    /// Providers list both ways to send a secret, but some accept only the one that was chosen for the client. A refused
    /// client has not used up its code, so the other way is tried too.
    async fn tokens(
        &self,
        provider: &IdentityProvider,
        metadata: &Metadata,
        code: &str,
    ) -> Result<Map<String, Value>, String> {
        let url = metadata.token_endpoint().ok_or("it has no token endpoint")?.as_str();
        let methods = metadata.token_endpoint_auth_methods_supported();
        let is_basic = provider.client_secret.is_some()
            && methods.is_none_or(|it| it.contains(&CoreClientAuthMethod::ClientSecretBasic));
        let (request, form) = self.token_request(provider, url, code, is_basic);
        match ask(provider, request, form).await {
            Err(reason) if is_basic && (reason.contains("401") || reason.contains("_client")) => {
                let (request, form) = self.token_request(provider, url, code, false);
                ask(provider, request, form).await.map_err(|_| reason)
            }
            answer => answer,
        }
    }

    /// The request that redeems a code, and its body (RFC 6749, sections 2.3.1 and 4.1.3).
    fn token_request(
        &self,
        provider: &IdentityProvider,
        url: &str,
        code: &str,
        is_basic: bool,
    ) -> (Builder, String) {
        let mut request =
            Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("code_verifier", &self.derive("verifier"))
            .append_pair("redirect_uri", &self.callback);
        let (id, secret) = (provider.client_id.as_str(), provider.client_secret.as_deref());
        if let Some(secret) = secret.filter(|_| is_basic) {
            let pair = [id, secret].map(|part| byte_serialize(part.as_bytes()).collect::<String>());
            request =
                request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair.join(":"))));
        } else {
            form.append_pair("client_id", id).extend_pairs(secret.map(|it| ("client_secret", it)));
        }
        (request, form.finish())
    }
}

/// Adds the name and the groups, if the provider leaves them to its endpoint for user information (section 5.4).
async fn complete(
    provider: &IdentityProvider,
    claims: Map<String, Value>,
    url: &str,
    access_token: &str,
) -> Result<Map<String, Value>, String> {
    let has_groups = find(&claims, &provider.groups_claim).is_some();
    if has_groups && claims.contains_key("preferred_username") {
        return Ok(claims);
    }
    let knows_role = has_groups || !provider.needs_groups();
    let request = Request::get(url).header(AUTHORIZATION, format!("Bearer {access_token}"));
    match ask(provider, request, String::new()).await {
        Ok(more) if more.get("sub") == claims.get("sub") => {
            Ok(more.into_iter().chain(claims).collect())
        }
        Ok(_) => Err("the identity provider has described another user".to_owned()),
        // The endpoint of AD FS refuses most access tokens.
        Err(_) if knows_role && user_name(&claims).is_some() => Ok(claims),
        Err(reason) => Err(format!("the identity provider did not describe the user: {reason}")),
    }
}

/// Returns the answer as plain JSON. The library's types would refuse it for a member that the hub does not even use.
async fn ask(
    provider: &IdentityProvider,
    request: Builder,
    body: String,
) -> Result<Map<String, Value>, String> {
    let request = request.header(ACCEPT, "application/json").body(body.into_bytes());
    let request = request.map_err(|error| error.to_string())?;
    let http = Http { ca: provider.ca.clone() };
    let response = http.call(request).await.map_err(|error| error.to_string())?;
    let status = response.status();
    let answer: Map<String, Value> = drover_core::json::from_slice(response.body())
        .map_err(|_| format!("it has answered {status} without a JSON object"))?;
    if status.is_success() && text(&answer, "error").is_none() {
        return Ok(answer);
    }
    let reason = ["error", "error_description"].map(|name| text(&answer, name).unwrap_or_default());
    Err(format!("{status}: {}", reason.join(" ")))
}

/// A person, as a provider describes them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Person {
    /// The issuer and the subject. Only these identify a person (section 5.7).
    pub(super) subject: String,
    pub(super) name: String,
    pub(super) full_name: String,
    pub(super) groups: Vec<String>,
}

impl Person {
    fn new(provider: &IdentityProvider, subject: &str, claims: &Map<String, Value>) -> Self {
        let groups: Vec<&str> = match find(claims, &provider.groups_claim) {
            Some(Value::Array(groups)) => groups.iter().filter_map(Value::as_str).collect(),
            Some(Value::Object(roles)) => {
                // Zitadel maps each role to the organisations that have granted it.
                let granted = roles.iter().filter(|(_, grant)| grant.is_object());
                granted.map(|(role, _)| role.as_str()).collect()
            }
            other => other.and_then(Value::as_str).into_iter().collect(),
        };
        Self {
            subject: format!("{} {subject}", provider.issuer),
            name: user_name(claims).unwrap_or(subject).to_owned(),
            full_name: text(claims, "name").unwrap_or_default().to_owned(),
            groups: groups.into_iter().map(str::to_owned).collect(),
        }
    }
}

/// The claim with this name, or else at this path. The names of some claims are URLs, which have dots.
fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        let (first, rest) = path.split_once('.')?;
        find(claims.get(first)?.as_object()?, rest)
    })
}

/// A member that is a string and not empty.
fn text<'a>(members: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    members.get(name)?.as_str().filter(|it| !it.is_empty())
}

fn user_name(claims: &Map<String, Value>) -> Option<&str> {
    NAME_CLAIMS.into_iter().find_map(|name| text(claims, name))
}

async fn discover(provider: &IdentityProvider) -> Result<Metadata, String> {
    let discovery = {
        let mut all = DISCOVERIES.lock();
        all.retain(|_, discovery| {
            discovery.get().is_none_or(|(at, found)| {
                at.elapsed() < if found.is_ok() { DISCOVERY_LIFE } else { FAILURE_LIFE }
            })
        });
        Arc::clone(all.entry((provider.issuer.clone(), provider.ca.clone())).or_default())
    };
    let fetched = discovery.get_or_init(|| async {
        let found = fetch(provider).await;
        (Instant::now(), found)
    });
    fetched.await.1.clone()
}

async fn fetch(provider: &IdentityProvider) -> Result<Metadata, String> {
    let unusable = "the hub cannot use the identity provider";
    let issuer = IssuerUrl::new(provider.issuer.clone()).map_err(failure(unusable))?;
    let http = Http { ca: provider.ca.clone() };
    Metadata::discover_async(issuer, &http).await.map_err(failure(unusable))
}

fn failure<E: std::error::Error + 'static>(what: &'static str) -> impl Fn(E) -> String {
    move |error| format!("{what}: {}", with_causes(&error))
}

/// The library's requests, with the limits of [`Outbound`]. It follows no redirect.
struct Http {
    ca: Option<String>,
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = io::Error;
    type Future = BoxFuture<'c, Result<HttpResponse, io::Error>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let url = head.uri.to_string();
            if !IdentityProvider::is_safe_url(&url) {
                return Err(io::Error::other(format!("{url} has no TLS")));
            }
            let headers = head.headers;
            let answer = OUTBOUND.call(head.method, &url, self.ca.as_deref(), |request| {
                request.headers(headers).body(body)
            });
            let (status, body) = answer.await.map_err(|error| {
                io::Error::other(error.to_string().replace(CA_OPTIONS, "the provider's member ca"))
            })?;
            // If authentik signs with the client's secret, its key set lacks the member that the library requires.
            let is_empty = body.trim_ascii() == b"{}";
            let body = if is_empty { br#"{"keys":[]}"#.to_vec() } else { body };
            let mut response = HttpResponse::new(body);
            *response.status_mut() = status;
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::{Content, Kind, Spec};
    use drover_core::json::parse_object;
    use serde_json::json;

    use super::*;

    fn person(groups_claim: &str, claims: &Value) -> Person {
        let groups = json!([{ "group": "*", "role": "viewer" }]);
        let document = json!({ "issuer": "https://id", "clientId": "hub", "groups": groups, "groupsClaim": groups_claim });
        let document = parse_object(document.to_string().as_bytes()).expect("it is JSON");
        let content = Content::read(Kind::IdentityProvider, document).expect("it is valid");
        let Spec::IdentityProvider(provider) = content.spec() else { panic!("another kind") };
        Person::new(provider, "7", claims.as_object().expect("an object"))
    }

    #[test]
    fn groups_and_names_are_found_where_providers_put_them() {
        for (claim, claims) in [
            ("groups", json!({ "groups": ["it", 5] })),
            ("groups", json!({ "groups": "it" })),
            ("urn:roles", json!({ "urn:roles": { "it": { "1": "plant" }, "admin": false } })),
            ("realm_access.roles", json!({ "realm_access": { "roles": ["it"] } })),
            ("https://plant.example/roles", json!({ "https://plant.example/roles": ["it"] })),
        ] {
            assert_eq!(person(claim, &claims).groups, ["it"], "{claims}");
        }
        let unnamed = person("groups", &json!({ "preferred_username": "" }));
        assert_eq!((&*unnamed.name, &*unnamed.subject), ("7", "https://id 7"));
        assert_eq!(person("groups", &json!({ "email": "ada@plant" })).name, "ada@plant");
        assert_eq!(person("groups", &json!({ "email": ["a", "b"], "upn": "ada" })).name, "ada");
    }

    #[test]
    fn the_state_belongs_to_one_attempt_and_reveals_no_other_secret() {
        let [one, other] = [(); 2].map(|()| Attempt::new(String::new(), String::new()));
        assert!(one.has_state(&one.derive("state")));
        for wrong in [other.derive("state"), one.derive("nonce"), one.derive("verifier")] {
            assert!(!one.has_state(&wrong));
        }
    }
}
