//! The identities of devices and modules.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use drover_base::device_json::{self, Entry, Keys};
use drover_core::access::Permission::{self, RegistryRead, RegistryWrite, ServiceRead};
use drover_core::change::Condition;
use drover_core::device::{Authentication, Device};
use drover_core::document::Value;
use drover_core::documents::{members, text};
use drover_core::json;
use drover_edge::service::import;

use super::request::{Call, invalid};
use super::response::{self, Answer, time};
use super::router::{Operation, operation};

/// Callers without `RegistryRead` get answers without keys.
const READ: &[Permission] = &[RegistryRead, ServiceRead];

pub(super) fn operations() -> Vec<Operation> {
    vec![
        operation("GET /devices", READ, list),
        operation("GET /devices/{device}", READ, get),
        operation("PUT /devices/{device}", &[RegistryWrite], put),
        operation("DELETE /devices/{device}", &[RegistryWrite], delete),
        operation("GET /devices/{device}/modules", READ, modules),
        operation("GET /devices/{device}/modules/{module}", READ, get),
        operation("PUT /devices/{device}/modules/{module}", &[RegistryWrite], put),
        operation("DELETE /devices/{device}/modules/{module}", &[RegistryWrite], delete),
    ]
}

async fn list(call: Call) -> Answer {
    Ok(several(&call, &call.cluster().devices(None, call.top()?).await?.devices))
}

async fn modules(call: Call) -> Answer {
    Ok(several(&call, &call.cluster().modules(&call.identity()?).await?))
}

async fn get(call: Call) -> Answer {
    Ok(single(&call, &call.cluster().device(&call.identity()?).await?))
}

/// Updates with `If-Match`, and creates without it.
async fn put(call: Call) -> Answer {
    let id = call.identity()?;
    let entry = Entry { reported: None, ..call.entry()? };
    for (name, given) in [("device", &entry.device), ("module", &entry.module)] {
        if !given.is_empty() && given != call.name(name) {
            return Err(invalid(format!("{name}Id in the body differs from the id in the path")));
        }
    }
    if let Some(if_match) = call.if_match()? {
        return Ok(single(&call, &import::update(call.cluster(), &id, if_match, &entry).await?));
    }
    let created = import::create(call.cluster(), &id, &entry).await?;
    // The SDK for Python takes 201 for an error if a device was created.
    let status = if id.is_module() { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, response::tagged(created.etag, shown(&call, &created))).into_response())
}

async fn delete(call: Call) -> Answer {
    let if_match = call.if_match()?.unwrap_or(Condition::Any);
    drover_edge::service::identities::delete(call.cluster(), &call.identity()?, if_match).await?;
    Ok(response::no_content())
}

fn single(call: &Call, device: &Device) -> Response {
    record_keys(call, device.id.as_str(), std::slice::from_ref(device));
    response::tagged(device.etag, shown(call, device))
}

fn several(call: &Call, devices: &[Device]) -> Response {
    record_keys(call, "*", devices);
    response::list(&devices.iter().map(|device| shown(call, device)).collect::<Vec<_>>())
}

fn record_keys(call: &Call, target: &str, devices: &[Device]) {
    let has_keys = |it: &Device| matches!(it.authentication, Authentication::Sas { .. });
    if call.caller.may_see_keys() && devices.iter().any(has_keys) {
        call.cluster().record_secret_read("device", target);
    }
}

fn shown(call: &Call, device: &Device) -> String {
    let keys = if call.caller.may_see_keys() { Keys::Shown } else { Keys::Hidden };
    let presence = &device.presence;
    let state = if presence.connected_since.is_some() { "Connected" } else { "Disconnected" };
    let mut shown = device_json::identity(device, keys);
    shown.extend(members([
        ("deviceId", text(device.id.names().0)),
        ("generationId", text(device.generation.to_string())),
        ("etag", text(device.etag.to_string())),
        ("connectionState", text(state)),
        ("connectionStateUpdatedTime", text(time(presence.changed))),
        ("lastActivityTime", text(time(presence.active))),
        ("cloudToDeviceMessageCount", Value::Integer(device.mailbox.waiting.into())),
    ]));
    if !device.id.is_module() {
        shown.insert("statusUpdatedTime".to_owned(), text(time(Some(device.status_updated))));
    }
    json::render_object(&shown)
}
