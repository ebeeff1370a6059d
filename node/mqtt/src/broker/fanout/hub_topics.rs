//! What a back end publishes to `$drover/devices/{id}/…`: commands, desired properties and direct methods.
//!
//! These are requests to the hub. They are carried out directly, and no subscriber sees them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::Error;
use drover_cluster::admission::Holder;
use drover_cluster::features::broker::Attempt;
use drover_cluster::hub::audit::acting;
use drover_cluster::hub::commands::SendCommand;
use drover_cluster::hub::methods::MethodCall;
use drover_cluster::hub::session::Session;
use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::audit::Actor;
use drover_core::broker::topic::check_topic;
use drover_core::change::TwinUpdate;
use drover_core::device::Condition;
use drover_core::documents::{members, text};
use drover_core::ids::DeviceId;
use drover_core::json;
use drover_core::mailbox::{Ack, Expiry};
use drover_core::method::{MethodFailure, MethodResponse};
use drover_core::operations::{HubRequest, UpdateTwin};
use drover_core::refusal::{Class, Refuse as _};
use drover_edge::auth::broker::Rights;
use drover_edge::service::commands;
use tracing::debug;

use super::feed::Feeds;
use super::item::{HUB, hub_device};

/// How long a device has to answer a method.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The user property that gives a command its id, so that a repeat adds nothing.
const COMMAND_ID: &str = "command-id";

pub fn is_hub_topic(topic: &str) -> bool {
    topic.starts_with(HUB)
}

/// Returns `false` if no grant allows it. Otherwise a command or a patch is durable, and a method is on its way.
pub async fn publish(
    feeds: &Feeds,
    session: &Session,
    rights: &Rights,
    publication: &Publication,
    attempt: Option<&Attempt>,
) -> Result<bool, Error> {
    let (true, Some(actor)) = (rights.may_publish(&publication.topic), rights.actor()) else {
        return Ok(false);
    };
    let cluster = &feeds.0.cluster;
    match publication.topic.split('/').collect::<Vec<_>>()[..] {
        [_, "devices", id, "send"] => {
            let request = HubRequest::Command(Box::new(cluster.new_command(command(publication)?)));
            acting(actor, cluster.ask_once(&device(id)?, request, attempt)).await?;
        }
        [_, "devices", id, "desired"] => {
            let bytes = json::footprint(&publication.payload);
            let _memory = cluster.lease_json(|| Holder::from(&actor), bytes).await?;
            let request = HubRequest::Twin(patch(publication)?);
            acting(actor, cluster.ask_once(&device(id)?, request, attempt)).await?;
        }
        [_, "devices", id, "methods", name] => {
            let checked = publication.response_topic.as_deref().map_or(Ok(()), check_topic);
            checked.map_err(|problem| invalid("response topic", problem))?;
            if publication.response_topic.as_ref().is_some_and(|it| !rights.may_publish(it)) {
                return Ok(false);
            }
            call(feeds, session, actor, device(id)?, name, publication, attempt)?;
        }
        _ => return Err(invalid("topic", "use $drover/devices/ID/send, desired or methods/NAME")),
    }
    Ok(true)
}

fn invalid(field: &str, problem: impl ToString) -> Error {
    Error::Invalid { field: field.to_owned(), problem: problem.to_string() }
}

fn device(level: &str) -> Result<DeviceId, Error> {
    hub_device(level).ok_or_else(|| invalid("topic", "its third level is not the id of a device"))
}

fn command(publication: &Publication) -> Result<SendCommand, Error> {
    let (ids, others): (Vec<_>, Vec<_>) =
        publication.user.iter().cloned().partition(|(name, _)| name == COMMAND_ID);
    let id = ids.first().map(|(_, id)| id.parse()).transpose();
    let application = others.into_iter().map(|(name, value)| (name, Some(value))).collect();
    let system = publication.content_type.clone().map(|kind| ("content-type", kind));
    let message = commands::message(system, application, publication.payload.clone());
    Ok(SendCommand {
        id: id.map_err(|problem| invalid(COMMAND_ID, problem))?,
        key: None,
        ack: Ack::None,
        expiry: publication.expires.map(Expiry::At),
        not_before: None,
        message: message.map_err(|it| invalid("user properties", it.problem))?,
    })
}

fn patch(publication: &Publication) -> Result<UpdateTwin, Error> {
    let desired =
        json::parse_document(&publication.payload).map_err(|it| invalid("payload", it))?;
    Ok(UpdateTwin {
        if_match: Condition::Any,
        expected_desired: None,
        mode: TwinUpdate::Merge,
        tags: None,
        desired: Some(desired),
    })
}

/// Calls a method in the background, so that a slow device does not hold up the caller's other publishes.
fn call(
    feeds: &Feeds,
    session: &Session,
    actor: Actor,
    device: DeviceId,
    name: &str,
    request: &Publication,
    attempt: Option<&Attempt>,
) -> Result<(), Error> {
    let is_duplicate = attempt.is_some_and(|attempt| attempt.is_duplicate);
    let node = Arc::clone(&feeds.0);
    let call = MethodCall {
        name: name.parse().map_err(|problem| invalid("method name", problem))?,
        payload: if request.payload.is_empty() { "null".into() } else { request.payload.clone() },
        connect_timeout: Duration::ZERO,
        response_timeout: RESPONSE_TIMEOUT,
    };
    let permit = node.calls.try_take(&Holder::from(&actor), 1)?;
    let (caller, epoch, request) = (session.device().clone(), session.epoch(), request.clone());
    tokio::spawn(async move {
        // A method runs at most once, and the outcome of the earlier attempt is unknown.
        let result = if is_duplicate {
            Err(Error::Timeout)
        } else {
            acting(actor, node.cluster.invoke_method(&device, call)).await
        };
        if let Some(response) = response(request, result) {
            let posts = node.catalog().posts(&caller, false, &response, &Meaning::default());
            if let Err(error) = node.cluster.publish_answer(&caller, epoch, posts).await {
                debug!(%device, %error, "the answer to a method could not be published");
            }
        }
        drop(permit);
    });
    Ok(())
}

/// `None`: the caller wants no answer.
fn response(request: Publication, result: Result<MethodResponse, Error>) -> Option<Publication> {
    let MethodResponse { status, payload } = result.unwrap_or_else(|error| {
        let body = json::render_object(&members([("error", text(error.to_string()))]));
        MethodResponse { status: status(&error), payload: Bytes::from(body) }
    });
    Some(Publication {
        topic: request.response_topic?,
        payload,
        retain: false,
        expires: None,
        content_type: Some("application/json".to_owned()),
        is_utf8: true,
        response_topic: None,
        user: vec![("status".to_owned(), status.to_string())],
        ..request
    })
}

/// The status of a call that the device has not answered, as in HTTP.
fn status(error: &Error) -> i32 {
    use MethodFailure::{NoResponse, NotConnected, NotSubscribed};
    if matches!(error, Error::Method(NotConnected | NotSubscribed))
        || matches!(error, Error::Refused(refusal) if refusal.class() == Class::NotFound)
    {
        404
    } else if matches!(error, Error::Invalid { .. }) {
        400
    } else if matches!(error, Error::Method(NoResponse)) {
        504
    } else {
        503
    }
}
