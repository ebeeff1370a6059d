//! `drover consumption`: the increase of counters by hour, day or month.

use clap::Args;
use drover_base::clock;
use drover_proto::admin::SummarizeConsumptionRequest;
use jiff::tz::TimeZone;
use prost_types::Timestamp;
use serde_json::json;

use super::client::HubArguments;
use super::output::{Form, Output, Table, counted};
use super::times::time;
use super::{Failure, json};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) connection: HubArguments,
    /// The reading that counts up, such as energy.
    name: String,
    /// Only the devices that matched at the time, such as "tags.site = 'north'". Without it, all devices.
    #[arg(long, value_name = "CONDITION")]
    devices: Option<String>,
    /// Only the devices in and below this asset.
    #[arg(long, value_name = "NAME")]
    asset: Option<String>,
    /// The length of a bar: hour, day or month.
    #[arg(long, value_name = "UNIT", default_value = "day")]
    per: String,
    /// One sum for each value of a tag, such as tags.site, for each deviceId, or for each asset.
    #[arg(long, value_name = "PATH")]
    by: Option<String>,
    /// The time zone of the bars, such as Europe/Berlin [default: that of the hub].
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Start with the bar of this time (2026-11-22T10:00:00Z), or of this long ago (7d).
    #[arg(long, value_name = "TIME", default_value = "7d")]
    since: String,
    /// Until this time. Without it, until now.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

pub(super) async fn call(arguments: Arguments, out: &mut Output<'_>) -> Result<(), Failure> {
    let now_ms = clock::unix_ms();
    let from = Some(time(&arguments.since, now_ms)?);
    let until = Some(time(arguments.until.as_deref().unwrap_or("0s"), now_ms)?);
    let client = arguments.connection.client()?;
    let request = SummarizeConsumptionRequest {
        devices: arguments.devices.unwrap_or_default(),
        name: arguments.name,
        from,
        until,
        per: arguments.per,
        zone: arguments.zone.unwrap_or_default(),
        by: arguments.by.unwrap_or_default(),
        asset: arguments.asset.unwrap_or_default(),
    };
    let found = client.call(request).await?;
    let local = TimeZone::get(&found.zone).unwrap_or(TimeZone::UTC);
    let mut table = Table::new(&["TIME", "GROUP", "INCREASE", "RESETS", "INCOMPLETE"]);
    for (place, start) in found.edges.iter().enumerate() {
        for group in &found.groups {
            let Some(bar) = group.bars.get(place) else { continue };
            if out.form() == Form::Json {
                out.json(&json!({
                    "time": json::time_text(start), "group": group.name, "increase": bar.increase,
                    "devices": group.devices, "resets": bar.resets, "incompleteDevices": bar.incomplete_devices,
                }))?;
                continue;
            }
            // Sums of doubles have noise in their last digits.
            let increase = bar.increase.map(|it| ((it * 1e6).round() / 1e6).to_string());
            let incomplete = (bar.incomplete_devices > 0)
                .then(|| format!("{} of {}", bar.incomplete_devices, group.devices));
            table.row([
                local_text(start, &local),
                group.name.clone(),
                increase.unwrap_or_default(),
                bar.resets.to_string(),
                incomplete.unwrap_or_default(),
            ]);
        }
    }
    if out.form() == Form::Json {
        return Ok(());
    }
    if !found.groups.is_empty() {
        out.table(&table)?;
    }
    match (found.silent_devices, found.groups.len()) {
        (0, 0) => out.line("No device matches."),
        (0, _) => Ok(()),
        (silent, _) => {
            let devices = counted(silent.into(), "device");
            out.line(&format!("Not counted: {devices} without this reading in the period."))
        }
    }
}

fn local_text(at: &Timestamp, zone: &TimeZone) -> String {
    let Ok(at) = jiff::Timestamp::from_second(at.seconds) else { return json::time_text(at) };
    at.display_with_offset(zone.to_offset(at)).to_string()
}
