//! The resources of hawkBit's Direct Device Integration API, as SWUpdate, RAUC and Zephyr use them.
//!
//! Each request reads the device's twin, and shows its open action as a deployment. [`feedback`](super::feedback) decides what is
//! written. Every success is 200 with a length, because the clients accept nothing else.

use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::{Extension, FromRequestParts, Path};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use axum::{Json, RequestPartsExt as _, Router, extract::State};
use drover_base::credentials::token::percent_encode;
use drover_cluster::admission::{Holder, Pool, PoolPermit};
use drover_cluster::hub::requests::Requests;
use drover_core::definitions::Kind;
use drover_core::document::Object;
use drover_core::firmware::action::{ActionState, Offer};
use drover_core::firmware::poll::Poll;
use drover_core::ids::DeviceId;
use drover_core::twin::Twin;
use drover_edge::origin::{is_forwarded_https, is_from_here, requested_host};
use drover_edge::peer::Peer;
use metrics::counter;
use serde::Deserialize;
use serde_json::{Value, json};

use super::access::not_offered;
use super::feedback::{ConfigData, Feedback, Progress};
use super::refusal::Refusal;
use super::{Server, download};
use crate::azure::request::{query_item, read_body};
use crate::metrics::DDI_POLLS;
use crate::server::Connection;

/// Feedback carries log lines, up to some 100 KB.
const BODY_BYTES_MAX: usize = 512 * 1024;

/// A request holds its twin while it waits for its body or its commit. Connections limit the total.
static REQUESTS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new("DDI requests", usize::MAX).with_share(8));

/// The hub has one tenant, which answers to any name. The id of an action is also that of its software module.
pub(super) fn routes() -> Router<Arc<Server>> {
    let at = |rest: &str| format!("/{{tenant}}/controller/v1/{{device}}{rest}");
    Router::new()
        .route(&at(""), get(poll))
        .route(&at("/"), get(poll))
        .route(&at("/configData"), put(config_data))
        .route(&at("/installedBase"), put(installed_base))
        .route(&at("/deploymentBase/{action}"), get(deployment))
        .route(&at("/deploymentBase/{action}/feedback"), post(deployment_feedback))
        .route(&at("/cancelAction/{action}"), get(cancellation))
        .route(&at("/cancelAction/{action}/feedback"), post(cancellation_feedback))
        .route(&at("/softwaremodules/{action}/artifacts"), get(artifacts))
        .route(&at("/softwaremodules/{action}/artifacts/{file}"), get(file))
}

/// The variables of a path.
#[derive(Deserialize)]
struct Names {
    device: String,
    #[serde(default)]
    action: String,
    #[serde(default)]
    file: String,
}

/// An authenticated device, with its twin.
struct Client {
    server: Arc<Server>,
    requests: Requests,
    twin: Twin,
    /// The action that the path names.
    action: Option<u32>,
    /// The URL of its poll, with the scheme, host and port that it has used. Behind a proxy, these are the public ones.
    base: String,
    _turn: PoolPermit,
}

impl FromRequestParts<Arc<Server>> for Client {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, server: &Arc<Server>) -> Result<Self, Refusal> {
        let invalid = |text| Refusal::new(StatusCode::BAD_REQUEST, text);
        if !is_from_here(&parts.headers) {
            let text = "web pages of other hosts may not call the hub";
            return Err(Refusal::new(StatusCode::UNAUTHORIZED, text));
        }
        let illegal = || invalid("the controller id is not a valid device id");
        let Path(names) = parts.extract::<Path<Names>>().await.map_err(|_| illegal())?;
        let device: DeviceId = names.device.parse().map_err(|_| illegal())?;
        let host = requested_host(&parts.headers);
        let host = host.ok_or_else(|| invalid("send the header Host"))?;
        let of_listener = parts.extensions.get::<Peer>().zip(parts.extensions.get::<Connection>());
        let (peer, connection) = of_listener.expect("the listener adds them to every request");
        let header =
            parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
        let requests = server.authenticator.ddi_client(peer, &device, header).await?;
        let turn = REQUESTS.take(&Holder::device(&device), 1).await;
        let twin = requests.twin().await?;
        let origin = if is_forwarded_https(&parts.headers) {
            server.public_url.clone().unwrap_or_else(|| format!("https://{host}"))
        } else {
            format!("{}://{host}", connection.scheme())
        };
        // Zephyr before 4.1 searches links for this spelling of the tenant.
        let base = format!("{origin}/DEFAULT/controller/v1/{}", percent_encode(device.as_str()));
        Ok(Self {
            server: Arc::clone(server),
            requests,
            twin,
            action: names.action.parse().ok(),
            base,
            _turn: turn,
        })
    }
}

impl Client {
    fn progress(&self) -> Progress<'_> {
        Progress::of(&self.twin)
    }

    /// The action that the path names, if it is open.
    fn open(&self) -> Option<(ActionState, &Offer)> {
        self.progress().open.filter(|(_, offer)| Some(offer.id) == self.action)
    }

    fn link(&self, rest: &str) -> Value {
        json!({ "href": format!("{}/{rest}", self.base) })
    }

    async fn report(&self, patch: Option<Object>) -> Result<(), Refusal> {
        let Some(patch) = patch else { return Ok(()) };
        Ok(self.requests.patch_reported(patch).await?)
    }

    /// The patch that records a poll, if the gate of a campaign needs it.
    fn sign_of_life(&self) -> Option<Object> {
        let cluster = &self.server.cluster;
        let is_watched = self.twin.updates.as_ref()?.0.iter().any(|membership| {
            cluster.definition(Kind::Campaign, &membership.campaign.name).is_ok_and(|found| {
                found.campaign().is_some_and(|campaign| {
                    let status = campaign.state.paused_in.unwrap_or(campaign.state.status);
                    status.is_gated() && campaign.plan.soak_seconds > 0
                })
            })
        });
        let interval_seconds = u32::try_from(self.server.ddi.poll.as_duration().as_secs()).ok()?;
        is_watched.then(|| Poll { at: cluster.now(), interval_seconds })?.patch(&self.twin)
    }

    /// The only artifact of an action. Its links carry the action's token, so they need no header.
    fn artifact(&self, offer: &Offer) -> Result<Value, Refusal> {
        let permission = self.server.permit(self.requests.device(), offer)?;
        let (file, artifact) = (&permission.firmware().file, &permission.firmware().artifact);
        let link = |suffix| {
            let Offer { id, token, .. } = offer;
            self.link(&format!("softwaremodules/{id}/artifacts/{file}{suffix}?token={token}"))
        };
        let (image, md5) = (link(""), link(".MD5SUM"));
        Ok(json!({
            "filename": file,
            "size": artifact.size,
            "hashes": { "sha1": artifact.sha1, "md5": artifact.md5, "sha256": artifact.sha256 },
            "_links": { "download": image, "download-http": image, "md5sum": md5, "md5sum-http": md5 },
        }))
    }
}

fn no_such_action() -> Refusal {
    Refusal::new(
        StatusCode::NOT_FOUND,
        "the device has no such open action: poll for its current one",
    )
}

fn closed() -> Refusal {
    Refusal::new(StatusCode::GONE, "the action is closed: poll for the device's current one")
}

async fn poll(mut client: Client) -> Result<Json<Value>, Refusal> {
    counter!(DDI_POLLS).increment(1);
    if let Some(patch) = client.progress().after_contact() {
        client.requests.patch_reported(patch).await?;
        client.twin = client.requests.twin().await?;
    }
    // A full twin or disk must not keep a device from its rollback.
    client.report(client.sign_of_life()).await.ok();
    let (progress, mut links) = (client.progress(), json!({}));
    if let Some((state, offer)) =
        progress.open.filter(|(state, _)| *state != ActionState::Installed)
    {
        let is_cancelling = state == ActionState::Cancelling && !progress.has_refused_to_cancel();
        let name = if is_cancelling { "cancelAction" } else { "deploymentBase" };
        links[name] = client.link(&format!("{name}/{}", offer.id));
    }
    if progress.needs_attributes() {
        links["configData"] = client.link("configData");
    }
    let settings = &client.server.ddi;
    let sleep = if progress.open.is_some() { settings.poll_updating } else { settings.poll };
    let seconds = sleep.as_duration().as_secs();
    let sleep = format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    Ok(Json(json!({ "config": { "polling": { "sleep": sleep } }, "_links": links })))
}

async fn deployment(client: Client, uri: Uri) -> Result<Json<Value>, Refusal> {
    // SWUpdate gives up its download if this fails just after a poll, so an action that is being cancelled is still shown.
    let (_, offer) = client.open().ok_or_else(no_such_action)?;
    client.report(client.progress().after_fetch()).await?;
    let name = offer.firmware.split(':').next();
    // Zephyr installs only the part `bApp`, and the other clients ignore the part.
    let artifacts = [client.artifact(offer)?];
    let chunk =
        json!({ "part": "bApp", "name": name, "version": offer.version(), "artifacts": artifacts });
    let deployment = json!({ "download": "forced", "update": "forced", "chunks": [chunk] });
    let mut document = json!({ "id": offer.id.to_string(), "deployment": deployment });
    if query_item(uri.query(), "actionHistory").is_some() {
        document["actionHistory"] = json!({ "status": "RUNNING", "messages": [] });
    }
    Ok(Json(document))
}

async fn cancellation(client: Client) -> Result<Json<Value>, Refusal> {
    let cancelling = client.open().filter(|(state, _)| *state == ActionState::Cancelling);
    let id = cancelling.ok_or_else(no_such_action)?.1.id.to_string();
    Ok(Json(json!({ "id": id, "cancelAction": { "stopId": id } })))
}

async fn deployment_feedback(client: Client, body: Body) -> Result<(), Refusal> {
    let feedback = Feedback::parse(&read_body(body, BODY_BYTES_MAX).await?)?;
    let (state, _) = client.open().ok_or_else(closed)?;
    // For its client, an installed action is closed. A failure of the first boot still counts.
    if state == ActionState::Installed && !feedback.is_failure() {
        return Err(closed());
    }
    client.report(client.progress().after_feedback(&feedback)).await
}

async fn cancellation_feedback(client: Client, body: Body) -> Result<(), Refusal> {
    let feedback = Feedback::parse(&read_body(body, BODY_BYTES_MAX).await?)?;
    if client.open().ok_or_else(closed)?.0 != ActionState::Cancelling {
        let text = "the action is not being cancelled: send feedback to its deploymentBase";
        return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    client.report(client.progress().after_cancellation(&feedback)).await
}

async fn config_data(client: Client, body: Body) -> Result<(), Refusal> {
    let data = ConfigData::parse(&read_body(body, BODY_BYTES_MAX).await?)?;
    client.report(client.progress().after_attributes(data)?).await
}

async fn installed_base(client: Client, body: Body) -> Result<(), Refusal> {
    let data = ConfigData::of_installed_base(&read_body(body, BODY_BYTES_MAX).await?)?;
    client.report(client.progress().after_attributes(data)?).await
}

async fn artifacts(client: Client) -> Result<Json<Value>, Refusal> {
    let (_, offer) = client.open().ok_or_else(no_such_action)?;
    Ok(Json(json!([client.artifact(offer)?])))
}

/// Without the token of a link, the request needs the device's credential.
async fn file(
    State(server): State<Arc<Server>>,
    Extension(peer): Extension<Peer>,
    Path(names): Path<Names>,
    request: Parts,
) -> Result<Response, Refusal> {
    let attempt = || async {
        let permission = if let Some(token) = query_item(request.uri.query(), "token") {
            server
                .authorize(&peer, &names.device.parse().map_err(|_| not_offered())?, token)
                .await?
        } else {
            let client = Client::from_request_parts(&mut request.clone(), &server).await?;
            server.permit(client.requests.device(), client.open().ok_or_else(not_offered)?.1)?
        };
        let (file, artifact) = (&permission.firmware().file, &permission.firmware().artifact);
        match names.file.strip_prefix(file.as_str()) {
            Some("") => download::send(&server, &request, &permission, artifact).await,
            Some(".MD5SUM") => Ok(format!("{}  {file}", artifact.md5).into_response()),
            _ => Err(not_offered()),
        }
    };
    download::retry(&server, &request, attempt).await
}
