//! `drover devices log`: shows the telemetry and the events of a device in one list.

use clap::Args;
use drover_core::document::{Object, Value};
use drover_core::json::{parse_object, render_object};
use drover_core::message::Source;
use drover_proto::admin::{GetTwinRequest, Message, Paged as _, ReadHistoryRequest};
use tonic::Code;

use super::client::Client;
use super::credentials::Identity;
use super::follow::Reopener;
use super::messages::{Times, said};
use super::output::Output;
use super::{Failure, json};

const PAGE: u32 = 500;
/// How long the hub may wait for new entries before it answers, in seconds.
const WAIT_S: i64 = 20;

#[derive(Debug, Args)]
pub(super) struct Log {
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    times: Times,
    /// Only entries of this kind: telemetry, twin-changes, lifecycle, connections, commands, alarms, uploads, firmware.
    /// May be given several times.
    #[arg(long = "source", value_name = "SOURCE")]
    sources: Vec<String>,
    /// Stop after this many entries.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Keep printing new entries, and reconnect after an outage.
    #[arg(long, conflicts_with = "until")]
    follow: bool,
}

pub(super) async fn call(
    arguments: Log,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Log { identity, times, mut sources, limit, follow } = arguments;
    if sources.is_empty() {
        sources = Source::ALL.map(|source| source.name().to_owned()).to_vec();
    }
    let (from, until) = times.read()?;
    let mut left = limit.unwrap_or(u64::MAX);
    let mut request = ReadHistoryRequest {
        device_id: identity.id,
        module_id: identity.module,
        from,
        until,
        sources,
        wait: follow.then_some(prost_types::Duration { seconds: WAIT_S, nanos: 0 }),
        ..ReadHistoryRequest::default()
    };
    let reopener = Reopener::default();
    let mut was_open = false;
    while left > 0 {
        request.page_size = u32::try_from(left).unwrap_or(u32::MAX).min(PAGE);
        let read = async || client.call(request.clone()).await;
        let page = match read().await {
            Err(lost) if follow && was_open => reopener.open(lost, read).await?,
            page => page?,
        };
        if !was_open && page.messages.is_empty() {
            warn_if_absent(client, &request).await;
        }
        was_open = true;
        page.messages.iter().try_for_each(|entry| out.either(&json::of(entry), &line(entry)))?;
        left = left.saturating_sub(page.messages.len() as u64);
        if !request.advance(&page) && !follow {
            break;
        }
    }
    Ok(())
}

/// This is no error, because deleted devices, groups and MQTT users have logs too.
pub(super) async fn warn_if_absent(client: &Client, log: &ReadHistoryRequest) {
    let (device_id, module_id) = (log.device_id.clone(), log.module_id.clone());
    let name = json::name(&device_id, &module_id);
    let twin = client.call(GetTwinRequest { device_id, module_id }).await;
    if twin.is_err_and(|status| status.code() == Code::NotFound) {
        eprintln!("drover: no entries, and {name} is not a registered device or module");
    }
}

fn line(entry: &Message) -> String {
    let time = json::time_cell(entry.enqueued);
    let text = match entry.source.as_str() {
        "telemetry" | "publications" => said(entry),
        "imports" => format!("{} bytes of readings", entry.body.len()),
        _ => happened(entry),
    };
    format!("{time} {:<12} {text}", entry.source).trim_end().to_owned()
}

/// The operation and, where it says more than the name, its body.
fn happened(entry: &Message) -> String {
    let operation = entry.application_properties.iter().find(|property| property.key == "opType");
    let operation = operation.and_then(|property| property.value.as_deref()).unwrap_or_default();
    let body = parse_object(&entry.body).unwrap_or_default();
    let is_told_by_its_name = entry.source == "connections"
        || operation.starts_with("create")
        || operation.starts_with("delete");
    if is_told_by_its_name {
        return operation.to_owned();
    }
    format!("{operation} {}", render_object(&without_metadata(body)))
}

fn without_metadata(object: Object) -> Object {
    let shown = object.into_iter().filter(|(key, _)| key != "$metadata");
    let cleared = |value| {
        if let Value::Object(inner) = value {
            Value::Object(without_metadata(inner))
        } else {
            value
        }
    };
    shown.map(|(key, value)| (key, cleared(value))).collect()
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::Property;

    use super::*;

    fn entry(source: &str, operation: &str, body: &str) -> Message {
        let operation = Property { key: "opType".to_owned(), value: Some(operation.to_owned()) };
        Message {
            source: source.to_owned(),
            application_properties: vec![operation],
            body: body.into(),
            ..Message::default()
        }
    }

    #[test]
    fn an_entry_says_what_was_done_without_the_times_of_each_value() {
        let body = r#"{"properties":{"desired":{"$metadata":{"a":1},"$version":2,"rate":5}}}"#;
        let changed = line(&entry("twin-changes", "updateTwin", body));
        let desired = r#"{"properties":{"desired":{"$version":2,"rate":5}}}"#;
        assert_eq!(changed, format!(" twin-changes updateTwin {desired}"));
        let connected =
            line(&entry("connections", "deviceConnected", r#"{"sequenceNumber":"01"}"#));
        assert_eq!(connected, " connections  deviceConnected");
    }
}
