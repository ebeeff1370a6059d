//! Sends a command, with its properties in headers. Azure's SDKs use AMQP for this, but Azure IoT Explorer and scripts use HTTPS.

use drover_cluster::hub::commands::SendCommand;
use drover_core::access::Permission::ServiceConnect;
use drover_core::documents::{iso_time, parse_time};
use drover_core::mailbox::Expiry;
use drover_edge::service::commands::{ack, message};

use super::request::{Call, invalid};
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::header_case::application_properties;

/// Devices fetch their commands from the same paths.
pub(super) const PATHS: [&str; 2] = [
    "/devices/{device}/messages/devicebound",
    "/devices/{device}/modules/{module}/messages/devicebound",
];

pub(super) fn operations() -> Vec<Operation> {
    let to_module = "POST /devices/{device}/modules/{module}/messages/devicebound";
    vec![
        operation("POST /devices/{device}/messages/devicebound", &[ServiceConnect], send),
        operation(to_module, &[ServiceConnect], send),
    ]
}

/// Success: the command is durable on a majority. The device may not have seen it.
async fn send(call: Call) -> Answer {
    let id = call.header("iothub-messageid").map(|id| id.parse()).transpose();
    let id = id.map_err(|problem| invalid(format!("iothub-messageid: {problem}")))?;
    let ack = ack(call.header("iothub-ack").as_deref())?;
    let no_time = || invalid("iothub-expiry: write a time such as 2030-01-02T03:04:05Z");
    let expires = call.header("iothub-expiry").map(|time| parse_time(&time).ok_or_else(no_time));
    let expires = expires.transpose()?;
    let system = [
        ("correlation-id", call.header("iothub-correlationid")),
        ("user-id", call.header("iothub-userid")),
        ("content-type", call.header("iothub-contenttype")),
        ("content-encoding", call.header("iothub-contentencoding")),
        ("absolute-expiry-time", expires.map(iso_time)),
    ];
    let system = system.map(|(name, value)| (name, value.unwrap_or_default()));
    let application = application_properties(&call.parts).await;
    let application = application.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let message = message(system, application, call.body.clone())?;
    let expiry = expires.map(Expiry::At);
    let command = SendCommand { id, key: None, ack, expiry, not_before: None, message };
    call.cluster().send_command(&call.identity()?, command).await?;
    Ok(response::no_content())
}
