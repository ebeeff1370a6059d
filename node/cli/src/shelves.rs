//! `drover alarms shelve` and `shelves`: shelve one open alarm, or plan maintenance with a definition of the kind `shelf`.

use std::time::Duration;

use clap::Args;
use drover_base::clock;
use drover_core::definitions::{Kind, Shelf};
use drover_core::documents::iso_time;
use drover_core::ids::{DeviceId, LogTime, stable_hash};
use drover_core::json::parse_object;
use drover_proto::admin::handle_alarm_request::Handling;
use drover_proto::admin::{Definition, HandleAlarmRequest};
use serde_json::json;

use super::client::Client;
use super::output::{Form, Output};
use super::{Failure, definitions, times};

/// A shelf's name begins with this much of its device, and ends in a hash.
const NAME_CHARACTERS: usize = 32;

#[derive(Debug, Args)]
pub(super) struct Shelve {
    /// A device, or an asset with everything below it. With ALARM, also a group such as @site=north.
    #[arg(required_unless_present = "devices", conflicts_with = "devices")]
    device: Option<String>,
    /// Shelve only the open alarm of this rule. Omit it to shelve new alarms instead.
    alarm: Option<String>,
    /// How long, such as 2h. Use 0s to unshelve the alarm, or to end a shelf early.
    #[arg(long = "for", value_name = "DURATION", value_parser = times::length)]
    length: Duration,
    /// When the shelf begins: a time (2027-02-01T06:00:00Z) or a delay (2h). The default is now.
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Shelve the new alarms of all devices that match, such as "tags.site = 'north'".
    #[arg(long, value_name = "CONDITION")]
    devices: Option<String>,
    /// Shelve only the new alarms of this rule.
    #[arg(long, value_name = "RULE")]
    rule: Option<String>,
    /// Why, for the list of shelves.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[arg(long, value_name = "MODULE", conflicts_with = "devices")]
    module: Option<String>,
    /// Your name, for the history of an open alarm.
    #[arg(long, value_name = "NAME", env = "USER", default_value = "", hide_env_values = true)]
    by: String,
}

pub(super) async fn shelve(
    mut given: Shelve,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    if let Some(rule) = given.alarm.take() {
        return shelve_alarm(given, rule, client).await;
    }
    let Shelve { device, length, start, devices, rule, reason, module, .. } = given;
    let device = device.map(|id| module.map_or_else(|| id.clone(), |it| format!("{id}/{it}")));
    let now = LogTime::new(clock::unix_ms());
    let start = start.map(|text| moment(&text, now)).transpose()?;
    if length.is_zero() {
        let mut own = all(client).await?;
        own.retain(|(_, it)| {
            Some(target(it)) == device.as_deref().or(devices.as_deref())
                && it.rule == rule
                && start.is_none_or(|start| start == it.start)
        });
        return end(own, now, client).await;
    }
    let start = start.unwrap_or(now);
    let until = start.plus_ms(u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
    let mut document = json!({ "start": iso_time(start), "end": iso_time(until) });
    for (key, value) in [("device", &device), ("devices", &devices), ("rule", &rule)] {
        if let Some(value) = value {
            document[key] = json!(value);
        }
    }
    // The same devices, rule and start give the same name, so that a repeat replaces the shelf.
    let key = format!("{device:?} {devices:?} {rule:?} {start}");
    let name = name(device.as_deref().unwrap_or("devices"), &key);
    if let Some(reason) = reason {
        document["reason"] = json!(reason);
    }
    let kind = Kind::Shelf.name();
    let stored = definitions::put(client, kind, name, document.to_string(), String::new()).await?;
    print(parsed(stored).as_slice(), out)?;
    if out.form() == Form::People {
        out.line(
            "Rules still send their commands. Alarms that are open already stay as they are.",
        )?;
    }
    Ok(())
}

async fn shelve_alarm(given: Shelve, rule: String, client: &Client) -> Result<(), Failure> {
    let Shelve { device, length, start, rule: other, reason, module, by, .. } = given;
    if start.is_some() || other.is_some() || reason.is_some() {
        return Err(Failure::Usage(format!(
            "--start, --rule and --reason are for new alarms: write --rule {rule} in place of {rule}"
        )));
    }
    let (device_id, module_id) = (device.unwrap_or_default(), module.unwrap_or_default());
    let handling = Some(Handling::ShelveUntil(times::after(length, clock::unix_ms())));
    client.call(HandleAlarmRequest { device_id, module_id, rule, by, handling }).await?;
    Ok(())
}

/// Deletes those of the shelves that have begun, or else the next one.
async fn end(own: Vec<(Definition, Shelf)>, now: LogTime, client: &Client) -> Result<(), Failure> {
    if own.is_empty() {
        let problem = "there is no such shelf: give its device or condition, and its --rule, as `drover alarms shelves` lists them";
        return Err(Failure::Failed(problem.to_owned()));
    }
    let begun = own.iter().filter(|(_, it)| it.start <= now).count();
    for (Definition { name, etag, .. }, _) in own.into_iter().take(begun.max(1)) {
        definitions::delete(client, Kind::Shelf.name(), name, etag).await?;
    }
    Ok(())
}

pub(super) async fn list(client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    print(&all(client).await?, out)
}

/// The shelves that have not ended, by their starts.
async fn all(client: &Client) -> Result<Vec<(Definition, Shelf)>, Failure> {
    let stored = definitions::all(client, Kind::Shelf.name()).await?;
    let mut all: Vec<_> = stored.into_iter().filter_map(parsed).collect();
    all.retain(|(_, it)| it.end.get() > clock::unix_ms());
    all.sort_by_key(|(_, it)| it.start);
    Ok(all)
}

fn parsed(definition: Definition) -> Option<(Definition, Shelf)> {
    let shelf = Shelf::parse(&parse_object(definition.document.as_bytes()).ok()?).ok()?;
    Some((definition, shelf))
}

fn print(all: &[(Definition, Shelf)], out: &mut Output<'_>) -> Result<(), Failure> {
    let shown = |(definition, _): &(Definition, Shelf)| definitions::shown_as("shelf", definition);
    let columns = ["DEVICES", "RULE", "START", "END", "REASON", "NAME"];
    out.list(all, shown, &columns, |(definition, shelf), table| {
        let cell =
            |at: LogTime| super::json::time_cell(Some(times::after(Duration::ZERO, at.get())));
        let (start, end) = (cell(shelf.start), cell(shelf.end));
        let rule = shelf.rule.as_deref().unwrap_or("(all)");
        let (reason, name) = (shelf.reason.as_str(), definition.name.as_str());
        table.row([target(shelf), rule, start.as_str(), end.as_str(), reason, name]);
    })
}

/// Its device, or its condition.
fn target(shelf: &Shelf) -> &str {
    match &shelf.devices {
        Some(devices) => devices.text(),
        None => shelf.device.as_ref().map_or("", DeviceId::as_str),
    }
}

fn moment(text: &str, now: LogTime) -> Result<LogTime, Failure> {
    let time = times::later(text, now.get())?;
    let seconds = u64::try_from(time.seconds).unwrap_or_default();
    let ms = u64::try_from(time.nanos / 1_000_000).unwrap_or_default();
    Ok(LogTime::new(seconds.saturating_mul(1_000).saturating_add(ms)))
}

fn name(device: &str, key: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
    let device: String = device.chars().take(NAME_CHARACTERS).map(plain).collect();
    format!("{device}-{:08x}", stable_hash(key.bytes()) >> 32)
}
