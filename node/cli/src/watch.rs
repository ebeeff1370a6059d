//! `drover devices watch`: shows events of devices as they happen.

use clap::Args;
use drover_proto::admin::{DeviceEvent, DeviceEventKind, WatchDevicesRequest};
use serde_json::json;

use super::Failure;
use super::client::Client;
use super::follow::{follow, wanted};
use super::json;
use super::output::Output;

#[derive(Debug, Args)]
pub(super) struct Watch {
    /// Only this device; a trailing * matches any ending.
    #[arg(default_value = "", hide_default_value = true)]
    id: String,
    /// Only this module, of the device or of all devices; a trailing * matches any ending.
    #[arg(long, value_name = "MODULE", default_value = "", hide_default_value = true)]
    module: String,
    /// Stop after this many events.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

pub(super) async fn call(
    watch: Watch,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let request = WatchDevicesRequest { device_id: watch.id, module_id: watch.module };
    let open = async || client.stream(request.clone()).await;
    follow(watch.limit, open, |response, left| {
        let missed = response.missed;
        if missed > 0 {
            out.either(&json!({ "missed": missed }), &format!("… missed: up to {missed}"))?;
        }
        wanted(&response.events, left).iter().try_for_each(|event| print(event, out))
    })
    .await
}

fn print(event: &DeviceEvent, out: &mut Output<'_>) -> Result<(), Failure> {
    let (time, name) =
        (json::time_cell(event.time), json::name(&event.device_id, &event.module_id));
    out.either(&json::of(event), &format!("{time} {name} {}", text(event)))
}

fn text(event: &DeviceEvent) -> String {
    match event.kind() {
        DeviceEventKind::Unspecified => "an event that this version does not know".to_owned(),
        DeviceEventKind::Created => "created".to_owned(),
        DeviceEventKind::Updated => "updated".to_owned(),
        DeviceEventKind::CommandQueued => "got a command".to_owned(),
        DeviceEventKind::CommandEnded => "a command has ended".to_owned(),
        DeviceEventKind::AlarmChanged => "an alarm has changed".to_owned(),
        DeviceEventKind::RuleActed => "a rule has acted".to_owned(),
        DeviceEventKind::FileUploaded => "uploaded a file".to_owned(),
        DeviceEventKind::Firmware => "a firmware update has changed".to_owned(),
        DeviceEventKind::Deleted => "deleted".to_owned(),
        DeviceEventKind::Connected => {
            format!("connected at node {} (epoch {})", event.node, event.epoch)
        }
        DeviceEventKind::Disconnected => format!("disconnected (epoch {})", event.epoch),
        DeviceEventKind::TwinChanged => format!("twin changed to version {}", event.twin_version),
    }
}
