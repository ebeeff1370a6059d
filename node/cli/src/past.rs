//! `drover devices state` and `diff`, and `drover twins restore`: how a device was, and what has changed since.

use clap::Args;
use drover_base::clock;
use drover_core::firmware::reserved::{is_offer, is_reserved, without_offers};
use drover_core::json::{parse_object, render_object};
use drover_proto::admin::{
    AlarmThen, CompareDeviceRequest, DeviceStatus, DeviceThen, Difference, GetDeviceThenRequest,
    GetTwinRequest, Twin, UpdateTwinRequest,
};
use prost_types::Timestamp;
use serde_json::json;

use super::client::Client;
use super::credentials::Identity;
use super::json;
use super::output::{Form, Output, Table};
use super::times::{self, time};
use super::{Failure, alarms, twins};

#[derive(Debug, Args)]
pub(super) struct State {
    #[command(flatten)]
    identity: Identity,
    /// Show the state at this time (2026-11-22T10:00:00Z), or this long ago (2h) [default: now].
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Diff {
    #[command(flatten)]
    identity: Identity,
    /// The start: a time (2026-11-22T10:00:00Z), or how long ago (2h).
    from: String,
    /// The end [default: now].
    until: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Restore {
    #[command(flatten)]
    identity: Identity,
    /// The time (2026-11-22T10:00:00Z), or how long ago (2h).
    #[arg(long, value_name = "TIME")]
    at: String,
    /// Restore it, if the twin still has this etag. Without it, the command only shows what would change.
    #[arg(long, value_name = "ETAG", default_value = "", hide_default_value = true)]
    if_match: String,
}

pub(super) async fn show(
    State { identity, at }: State,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let time = times::optional(at.as_deref())?;
    print(&then(identity, time, client).await?, out)
}

async fn then(
    Identity { id, module }: Identity,
    time: Option<Timestamp>,
    client: &Client,
) -> Result<DeviceThen, Failure> {
    Ok(client.call(GetDeviceThenRequest { device_id: id, module_id: module, time }).await?)
}

fn print(then: &DeviceThen, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(then));
    }
    let id = json::name(&then.device_id, &then.module_id);
    let mut table = Table::new(&["ID", &id]);
    table.row(["AT", &json::time_cell(then.time)]);
    table.row(["STATUS", status(then)]);
    table.row(["REASON", &then.status_reason]);
    let connected = match (then.connected, then.connected_node.as_str()) {
        (None, _) => "not known".to_owned(),
        (Some(false), _) => "no".to_owned(),
        (Some(true), "") => "yes".to_owned(),
        (Some(true), node) => format!("at node {node}"),
    };
    table.row(["CONNECTED", &connected]);
    table.row(["SINCE", &json::time_cell(then.connection_state_updated)]);
    for alarm in &then.alarms {
        table.row(["ALARM", &alarm_text(alarm)]);
    }
    for path in &then.unknown {
        table.row(["NOT KNOWN", path]);
    }
    out.table(&table)?;
    then.twin.as_ref().map_or(Ok(()), |twin| out.document(&json::of(twin)))
}

fn status(then: &DeviceThen) -> &'static str {
    match then.status() {
        DeviceStatus::Enabled => "enabled",
        DeviceStatus::Disabled => "disabled",
        DeviceStatus::Unspecified => "not known",
    }
}

fn alarm_text(AlarmThen { alarm, as_of }: &AlarmThen) -> String {
    let Some(alarm) = alarm else { return String::new() };
    let raised = json::time_cell(alarm.raised);
    let as_of = as_of.as_ref().map(|time| format!(" (severity as of {})", json::time_text(time)));
    format!(
        "{} {} since {raised}{}",
        alarm.rule,
        alarms::severity(alarm),
        as_of.unwrap_or_default()
    )
}

pub(super) async fn diff(
    Diff { identity, from, until }: Diff,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let now_ms = clock::unix_ms();
    let from = Some(time(&from, now_ms)?);
    let until = times::optional(until.as_deref())?;
    let (differences, unknown) = compare(identity, from, until, client).await?;
    differences.iter().try_for_each(|difference| print_difference(difference, out))?;
    for path in unknown {
        let text = format!("? {path}: not known at one of these times");
        out.either(&json!({ "unknown": path }), &text)?;
    }
    Ok(())
}

async fn compare(
    Identity { id, module }: Identity,
    from: Option<Timestamp>,
    until: Option<Timestamp>,
    client: &Client,
) -> Result<(Vec<Difference>, Vec<String>), Failure> {
    let request = CompareDeviceRequest { device_id: id, module_id: module, from, until };
    let compared = client.call(request).await?;
    Ok((compared.differences, compared.unknown))
}

/// As `git diff` shows lines: what was there, and what is there instead.
fn print_difference(difference: &Difference, out: &mut Output<'_>) -> Result<(), Failure> {
    let Difference { path, before, after } = difference;
    if out.form() == Form::Json {
        return out.json(&json::of(difference));
    }
    for (sign, value) in [('-', before), ('+', after)] {
        if let Some(value) = value {
            out.line(&format!("{sign} {path}: {value}"))?;
        }
    }
    Ok(())
}

fn has_offer(twin: &Twin) -> bool {
    let desired = twin.desired.as_ref().and_then(|it| parse_object(it.properties.as_bytes()).ok());
    desired.iter().flatten().any(|(key, value)| is_offer(key, value))
}

/// Whether a back end can write what is there. `is_offered`: the twin has an offer of firmware at one of the two times.
fn is_restored(path: &str, is_offered: bool) -> bool {
    let is_of_offer =
        is_offered && path.strip_prefix("properties.desired.").is_some_and(is_reserved);
    !is_of_offer
        && ["tags", "properties.desired"].iter().any(|section| {
            path.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
}

pub(super) async fn restore(
    Restore { identity, at, if_match }: Restore,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let at = time(&at, clock::unix_ms())?;
    let Identity { id, module } = identity.clone();
    // Read first: if the twin changes while it is compared, the etag does not match any more.
    let request = GetTwinRequest { device_id: id.clone(), module_id: module.clone() };
    let present: Twin = client.call(request).await?;
    let then = then(identity.clone(), Some(at), client).await?;
    let is_offered = has_offer(&present) || then.twin.as_ref().is_some_and(has_offer);
    let etag = present.etag;
    let unknown: Vec<_> =
        then.unknown.iter().filter(|path| is_restored(path, is_offered)).cloned().collect();
    if !unknown.is_empty() {
        let unknown = unknown.join(", ");
        let problem = format!(
            "the twin of that time is not known completely ({unknown}): choose a later time"
        );
        return Err(Failure::Failed(problem));
    }
    let (differences, _) = compare(identity, None, Some(at), client).await?;
    let differences: Vec<_> =
        differences.iter().filter(|one| is_restored(&one.path, is_offered)).collect();
    differences.iter().try_for_each(|difference| print_difference(difference, out))?;
    if differences.is_empty() {
        return match out.form() {
            Form::Json => Ok(()),
            Form::People => {
                out.line("tags and desired properties are as they were: nothing to restore")
            }
        };
    }
    if if_match.is_empty() {
        return propose(&json::name(&id, &module), &at, &etag, out);
    }
    let twin = then.twin.unwrap_or_default();
    let mut desired = twin.desired.unwrap_or_default().properties;
    if let Ok(properties) = parse_object(desired.as_bytes()) {
        desired = render_object(&without_offers(properties));
    }
    let request = UpdateTwinRequest {
        device_id: id,
        module_id: module,
        if_match,
        if_desired_version: 0,
        tags: twin.tags,
        desired,
        since: None,
    };
    let restored = client.twins().replace_twin(client.request(request)).await?;
    twins::show(restored.get_ref(), out)
}

fn propose(id: &str, at: &Timestamp, etag: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let time = json::time_text(at);
    if out.form() == Form::Json {
        return out.json(&json!({ "time": time, "ifMatch": etag }));
    }
    let (device, module) = id.split_once('/').unwrap_or((id, ""));
    let module = if module.is_empty() { String::new() } else { format!(" --module {module}") };
    out.line("Nothing was changed. To restore it:")?;
    out.line(&format!("drover twins restore {device}{module} --at {time} --if-match {etag}"))
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::{Twin, TwinSection};
    use serde_json::Value;

    use super::*;

    fn printed(form: Form, print: impl FnOnce(&mut Output<'_>) -> Result<(), Failure>) -> String {
        let mut bytes = Vec::new();
        print(&mut Output::new(&mut bytes, form)).expect("memory takes it");
        String::from_utf8(bytes).expect("it is text")
    }

    fn then() -> DeviceThen {
        let section = TwinSection {
            properties: r#"{"rate":5}"#.to_owned(),
            version: 2,
            ..Default::default()
        };
        let twin =
            Twin { version: 3, tags: "{}".to_owned(), desired: Some(section), ..Twin::default() };
        DeviceThen {
            device_id: "pump".to_owned(),
            time: Some(Timestamp { seconds: 0, nanos: 0 }),
            connected: Some(true),
            twin: Some(twin),
            unknown: vec!["tags.site".to_owned()],
            ..DeviceThen::default()
        }
    }

    #[test]
    fn what_is_not_known_is_said_and_not_left_out() {
        let text = printed(Form::People, |out| print(&then(), out));
        assert!(text.contains("STATUS     not known\n"), "{text}");
        assert!(text.contains("NOT KNOWN  tags.site\n"), "{text}");
        assert!(text.contains("\"rate\": 5"), "{text}");
        let value: Value =
            serde_json::from_str(&printed(Form::Json, |out| print(&then(), out))).expect("JSON");
        assert_eq!(
            (&value["status"], &value["connectionState"]),
            (&Value::Null, &"Connected".into())
        );
        assert_eq!(value["twin"]["properties"]["desired"]["rate"], 5);
    }

    #[test]
    fn a_difference_is_shown_as_git_shows_lines() {
        let difference = Difference {
            path: "tags.site".to_owned(),
            before: Some("\"north\"".to_owned()),
            after: None,
        };
        let text = printed(Form::People, |out| print_difference(&difference, out));
        assert_eq!(text, "- tags.site: \"north\"\n");
        let text = printed(Form::Json, |out| print_difference(&difference, out));
        assert_eq!(text, "{\"before\":\"north\",\"path\":\"tags.site\"}\n");
    }

    #[test]
    fn only_what_back_ends_write_is_restored() {
        let paths =
            ["tags", "tags.site", "properties.desired.rate", "properties.reported.fw", "tagsx"];
        assert_eq!(paths.map(|path| is_restored(path, true)), [true, true, true, false, false]);
        let firmware = "properties.desired.firmware.version";
        assert!(is_restored(firmware, false) && !is_restored(firmware, true));
    }
}
