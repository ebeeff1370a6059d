//! `drover methods`: calls direct methods of connected devices.

use std::time::Duration;

use clap::{Args, Subcommand};
use drover_proto::admin::InvokeMethodRequest;

use super::client::Client;
use super::credentials::Identity;
use super::json::{self, Printed};
use super::output::{Form, Output};
use super::{Failure, times};

/// Time for the hub itself, in addition to the two timeouts of the call.
const SLACK: Duration = Duration::from_secs(15);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Call a method of a connected device or module and print its answer.
    Invoke(Invoke),
}

#[derive(Debug, Args)]
pub(super) struct Invoke {
    #[command(flatten)]
    identity: Identity,
    /// The name of the method.
    name: String,
    /// The payload: JSON, @FILE, or - for standard input.
    #[arg(default_value = "null", hide_default_value = true)]
    payload: String,
    /// How long to wait for the device to connect.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = times::length)]
    connect_timeout: Duration,
    /// How long to wait for the answer, once the device is connected.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = times::length)]
    response_timeout: Duration,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Invoke(call) => invoke(call, client, out).await,
    }
}

async fn invoke(call: Invoke, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let wait = |time: Duration| {
        let wait = prost_types::Duration::try_from(time);
        wait.map_err(|_| Failure::Usage(format!("{time:?} is too long")))
    };
    let message = InvokeMethodRequest {
        device_id: call.identity.id,
        module_id: call.identity.module,
        method_name: call.name,
        payload: json::text_argument(&call.payload)?,
        connect_timeout: Some(wait(call.connect_timeout)?),
        response_timeout: Some(wait(call.response_timeout)?),
    };
    let mut request = tonic::Request::new(message);
    let waits = call.connect_timeout.saturating_add(call.response_timeout);
    request.set_timeout(waits.saturating_add(SLACK).min(super::client::TIMEOUT_MAX));
    let response = client.send(request).await?;
    out.either(&json::of(&response), &format!("status {}", response.status))?;
    let payload = Printed::document(&response.payload);
    if out.form() == Form::Json || payload.is_null() { Ok(()) } else { out.document(&payload) }
}
