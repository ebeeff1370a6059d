//! Reads and writes a device at a linked hub, through the REST API that Drover and Azure IoT Hub have for back ends.

use drover_base::azure_json::member;
use drover_base::credentials::connection_string::Subject;
use drover_base::credentials::token::percent_encode;
use drover_base::credentials::{ConnectionString, sign};
use drover_base::device_json::{Keys, credentials};
use drover_core::definitions::LinkedHub;
use drover_core::device::{Authentication, Device};
use drover_core::document::{self, Object};
use drover_core::firmware::reserved::without_offers;
use drover_core::ids::DeviceId;
use drover_core::json::{parse_object, render_object, render_value};
use reqwest::header::{AUTHORIZATION, IF_MATCH};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::outbound::Outbound;
use super::problem::{BUSY, HUB_REFUSED, Problem, UNAVAILABLE};

const API_VERSION: &str = "2021-04-12";
const TOKEN_LIFETIME_S: u64 = 600;

/// The identity of a device at any hub, as that API shows it.
#[derive(Debug, Clone)]
pub struct Identity(Value);

impl Identity {
    pub(super) fn of(device: &Device) -> Self {
        Self(json!({
            "generationId": device.generation.to_string(),
            "status": device.status.name(),
            "authentication": authentication(&device.authentication),
        }))
    }

    pub fn is_disabled(&self) -> bool {
        self.0["status"] == "disabled"
    }

    /// Whether both are one record, seen under two names of one hub.
    pub(super) fn is_same_record(&self, other: &Self) -> bool {
        self.0["generationId"] == other.0["generationId"]
    }

    /// The primary one, in lower case. Empty if it has none.
    pub fn thumbprint(&self) -> String {
        let primary = &self.0["authentication"]["x509Thumbprint"]["primaryThumbprint"];
        primary.as_str().unwrap_or_default().to_ascii_lowercase()
    }

    pub(super) fn has(&self, credential: &Authentication) -> bool {
        self.digest() == digest_of(credential)
    }

    /// The digest of its credential.
    pub fn digest(&self) -> String {
        digest(&self.0["authentication"])
    }
}

/// Tells the digest of a credential from that of a certified key.
pub(super) const DIGEST_PREFIX: &str = "credential/";

pub(super) fn digest_of(credential: &Authentication) -> String {
    digest(&authentication(credential))
}

fn digest(of: &Value) -> String {
    let thumbprints = ["primaryThumbprint", "secondaryThumbprint"]
        .map(|which| of["x509Thumbprint"][which].as_str().unwrap_or_default().to_ascii_lowercase());
    let keys = ["primaryKey", "secondaryKey"].map(|which| &of["symmetricKey"][which]);
    let hash = Sha256::digest(json!([of["type"], keys, thumbprints]).to_string());
    format!("{DIGEST_PREFIX}{}", hex::encode(hash))
}

fn authentication(credential: &Authentication) -> Value {
    drover_core::json::from_str(&render_value(&credentials(credential, Keys::Shown)))
        .unwrap_or_default()
}

/// The content of a twin, without versions and metadata.
#[derive(Debug, Default)]
pub struct Sections {
    pub(super) tags: Object,
    pub(super) desired: Object,
    pub(super) reported: Object,
}

impl Sections {
    /// Reads a twin in Azure's form.
    pub(super) fn of(twin: Object) -> Self {
        let take = |from: &Object, name: &str| {
            let Some(document::Value::Object(mut section)) = member(from, name).cloned() else {
                return Object::new();
            };
            section.retain(|key, _| !key.starts_with('$'));
            section
        };
        let properties = take(&twin, "properties");
        let [desired, reported] = ["desired", "reported"].map(|name| take(&properties, name));
        Self { tags: take(&twin, "tags"), desired: without_offers(desired), reported }
    }
}

/// The address of a linked hub's API, and a token for it.
pub(crate) fn access(hub: &LinkedHub, now_s: u64) -> Result<(String, String), String> {
    const WANTED: &str =
        "give the connection string of a policy that may write the registry and twins";
    let text = hub.connection_string.as_ref().ok_or(WANTED)?.expose();
    let ConnectionString { host_name, subject, key } =
        text.parse().map_err(|invalid| format!("{invalid}"))?;
    let Subject::Policy(policy) = subject else { return Err(WANTED.to_owned()) };
    let token = sign(&host_name, &key, Some(&policy), now_s + TOKEN_LIFETIME_S);
    Ok((format!("https://{host_name}"), token))
}

/// One device at one linked hub. Twins are written as text, so that their numbers keep their digits.
pub struct Remote<'a> {
    pub outbound: &'a Outbound,
    pub name: &'a str,
    pub hub: &'a LinkedHub,
    pub device: &'a DeviceId,
    pub now_s: u64,
}

impl Remote<'_> {
    pub async fn identity(&self) -> Result<Option<Identity>, Problem> {
        let found = self.call(Method::GET, &self.path("devices"), |request| request).await?;
        found.map(|body| self.json(&body).map(Identity)).transpose()
    }

    pub async fn twin(&self) -> Result<Sections, Problem> {
        let body = self.call(Method::GET, &self.path("twins"), |request| request).await?;
        let twin = parse_object(&body.ok_or_else(|| self.changed())?);
        twin.map(Sections::of).map_err(|invalid| self.problem(HUB_REFUSED, &invalid.to_string()))
    }

    /// Only the bulk call creates a device together with its twin.
    pub async fn create(
        &self,
        credential: &Authentication,
        twin: &Sections,
    ) -> Result<(), Problem> {
        let (id, credential) = (json!(self.device.as_str()), authentication(credential));
        let [tags, desired, reported] =
            [&twin.tags, &twin.desired, &twin.reported].map(render_object);
        let body = format!(
            r#"[{{"id":{id},"importMode":"create","status":"enabled","authentication":{credential},
            "tags":{tags},"properties":{{"desired":{desired},"reported":{reported}}}}}]"#
        );
        let answer = self.call(Method::POST, "devices", |request| request.body(body)).await?;
        let answer = self.json(&answer.unwrap_or_default())?;
        // Azure reports a twin that it has not written as a warning.
        let has_twin = answer["warnings"].as_array().is_none_or(Vec::is_empty);
        if answer["isSuccessful"] == true && has_twin {
            return Ok(());
        }
        Err(self
            .problem(HUB_REFUSED, "it has refused the device or its twin")
            .with_detail(&answer.to_string()))
    }

    /// Fails if the identity has changed since it was read, so that a device that was just disabled stays so.
    pub async fn set_credential(
        &self,
        Identity(mut identity): Identity,
        credential: &Authentication,
    ) -> Result<(), Problem> {
        identity["authentication"] = authentication(credential);
        self.put("devices", &identity["etag"].to_string(), identity.to_string()).await
    }

    /// The API cannot change the reported properties of a device that exists.
    pub async fn replace_twin(&self, twin: &Sections) -> Result<(), Problem> {
        let [tags, desired] = [&twin.tags, &twin.desired].map(render_object);
        let body = format!(r#"{{"tags":{tags},"properties":{{"desired":{desired}}}}}"#);
        self.put("twins", "\"*\"", body).await
    }

    pub async fn delete(&self, Identity(identity): &Identity) -> Result<(), Problem> {
        let unchanged =
            |request: RequestBuilder| request.header(IF_MATCH, identity["etag"].to_string());
        self.call(Method::DELETE, &self.path("devices"), unchanged).await.map(drop)
    }

    async fn put(&self, collection: &str, etag: &str, body: String) -> Result<(), Problem> {
        let complete = |request: RequestBuilder| request.header(IF_MATCH, etag).body(body);
        let answer = self.call(Method::PUT, &self.path(collection), complete).await?;
        answer.map(drop).ok_or_else(|| self.changed())
    }

    fn path(&self, collection: &str) -> String {
        format!("{collection}/{}", percent_encode(self.device.as_str()))
    }

    /// `None`: the hub has no such device. Any other 404, such as that of a proxy, must not make a device lose its twin.
    async fn call(
        &self,
        method: Method,
        path: &str,
        complete: impl FnOnce(RequestBuilder) -> RequestBuilder,
    ) -> Result<Option<Vec<u8>>, Problem> {
        let (address, token) =
            access(self.hub, self.now_s).map_err(|problem| self.problem(HUB_REFUSED, &problem))?;
        let url = format!("{address}/{path}?api-version={API_VERSION}");
        let complete = |request| complete(request).header(AUTHORIZATION, token);
        let answer = self.outbound.call(method, &url, self.hub.ca.as_deref(), complete).await;
        let (status, body) =
            answer.map_err(|error| self.problem(UNAVAILABLE, &error.to_string()))?;
        if status.is_success() {
            return Ok(Some(body));
        }
        let text = String::from_utf8_lossy(&body);
        let is_about_device = text.contains("DeviceNotFound") || text.contains("404001");
        let code = match status {
            StatusCode::NOT_FOUND if is_about_device => return Ok(None),
            StatusCode::PRECONDITION_FAILED | StatusCode::TOO_MANY_REQUESTS => BUSY,
            // Another attempt of the same device was faster.
            _ if text.contains("DeviceAlreadyExists") => BUSY,
            _ if status.is_server_error() => UNAVAILABLE,
            _ => HUB_REFUSED,
        };
        Err(self.problem(code, &status.to_string()).with_detail(&text))
    }

    fn json(&self, body: &[u8]) -> Result<Value, Problem> {
        let object = drover_core::json::from_slice(body).ok().filter(Value::is_object);
        object.ok_or_else(|| {
            self.problem(HUB_REFUSED, "it does not answer like a hub: check its address")
        })
    }

    fn changed(&self) -> Problem {
        self.problem(BUSY, "the device was deleted while it registered: try again")
    }

    fn problem(&self, code: u32, reason: &str) -> Problem {
        Problem::new(code, format!("the linked hub {}: {reason}", self.name))
    }
}
