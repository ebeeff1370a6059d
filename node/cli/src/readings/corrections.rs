//! `drover readings delete`, `set`, `rename`, `undo` and `corrections`: a person corrects the history of a device.

use clap::{Args, Subcommand};
use drover_base::clock;
use drover_core::json::parse_value;
use drover_core::query::{Path, Segment};
use drover_core::readings::corrections::{PERIOD_MS_MAX, REASON_CHARACTERS_MAX};
use drover_core::readings::{is_reading, nested, written};
use drover_proto::admin::{
    CorrectionResult, DeleteReadingsRequest, DeviceSamples, ImportReadingsRequest,
    ListCorrectionsRequest, ListReadingsRequest, RefusedSample, Sample, SetReadingRequest,
    SummarizeReadingsRequest, UndoCorrectionRequest,
};
use prost_types::Timestamp;

use crate::client::Client;
use crate::output::{Form, Output, Table, counted};
use crate::times::time;
use crate::{Failure, json};

const HOUR_S: i64 = 3_600;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Delete wrong readings of one name, and what formulas have computed from them. Their messages stay, and you can undo it.
    Delete {
        #[command(flatten)]
        device: Device,
        name: String,
        #[command(flatten)]
        period: Period,
        /// Only numbers below this one.
        #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
        below: Option<f64>,
        /// Only numbers above this one. With --below, both kinds are deleted.
        #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
        above: Option<f64>,
        #[command(flatten)]
        why: Reason,
        /// Keep what formulas have computed from them.
        #[arg(long)]
        keep_results: bool,
    },
    /// Replace the reading of one time, or add one.
    Set {
        #[command(flatten)]
        device: Device,
        name: String,
        /// A number, true, false or a text.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// The time of the reading (2026-11-22T10:00:00Z). Milliseconds are needed only if that second has several.
        #[arg(long, value_name = "TIME")]
        at: String,
        #[command(flatten)]
        why: Reason,
    },
    /// Copy the readings of a name to another one, and then delete them.
    Rename {
        #[command(flatten)]
        device: Device,
        name: String,
        new_name: String,
        #[command(flatten)]
        period: Period,
    },
    /// List the corrections of a device.
    Corrections {
        #[command(flatten)]
        device: Device,
    },
    /// Undo corrections.
    Undo {
        #[command(flatten)]
        device: Device,
        /// Their numbers, as `drover readings corrections` lists them.
        #[arg(required = true)]
        numbers: Vec<u64>,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct Device {
    id: String,
    /// A module of the device.
    #[arg(long, value_name = "MODULE", default_value = "", hide_default_value = true)]
    module: String,
}

#[derive(Debug, Args)]
pub(super) struct Reason {
    /// Why. Everyone who reads those hours sees it, customers included.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
}

#[derive(Debug, Args)]
pub(super) struct Period {
    /// Start at this time (2026-11-22T10:00:00Z), or this long ago (7d).
    #[arg(long, value_name = "TIME")]
    since: String,
    /// Until before this time. Without it, until now.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl Period {
    /// Parts of at most 31 days, which meet at whole hours.
    fn parts(&self) -> Result<Vec<(Timestamp, Timestamp)>, Failure> {
        let now_ms = clock::unix_ms();
        let mut from = time(&self.since, now_ms)?;
        let until = time(self.until.as_deref().unwrap_or("0s"), now_ms)?;
        if (from.seconds, from.nanos) >= (until.seconds, until.nanos) {
            return Err(Failure::Usage("--since must be before --until".to_owned()));
        }
        let mut all = Vec::new();
        loop {
            let seconds = from.seconds / HOUR_S * HOUR_S + (PERIOD_MS_MAX / 1_000).cast_signed();
            if (seconds, 0) >= (until.seconds, until.nanos) {
                all.push((from, until));
                return Ok(all);
            }
            let end = Timestamp { seconds, nanos: 0 };
            all.push((std::mem::replace(&mut from, end), end));
        }
    }
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Delete {
            device,
            name,
            period,
            below,
            above,
            why: Reason { reason },
            keep_results,
        } => {
            let what = DeleteReadingsRequest {
                name,
                below,
                above,
                reason,
                keep_results,
                ..DeleteReadingsRequest::default()
            };
            delete(client, device, what, &period.parts()?, out).await
        }
        Command::Set { device: Device { id, module }, name, value, at, why: Reason { reason } } => {
            let is_json = parse_value(value.as_bytes()).is_ok_and(|it| is_reading(&it));
            let value = if is_json { value } else { serde_json::Value::from(value).to_string() };
            let time = Some(time(&at, clock::unix_ms())?);
            let request =
                SetReadingRequest { device_id: id, module_id: module, name, time, value, reason };
            let done = client.call(request).await?;
            let text = match done.deleted {
                0 if !done.pending => {
                    "Added the value, because that time had no reading".to_owned()
                }
                0 => "Set the value".to_owned(),
                count => format!("Replaced {}", counted(count, "reading")),
            };
            let kind = if is_json { "" } else { ". The new value is a text, not a number" };
            report(&done, &format!("{text}{kind}"), out)?;
            report_results(&done, out)
        }
        Command::Rename { device, name, new_name, period } => {
            let parts = period.parts()?;
            let copied = copy(client, &device, [&name, &new_name], &parts).await?;
            if out.form() != Form::Json {
                out.line(&format!("Copied {} to {new_name}.", counted(copied, "reading")))?;
            }
            let reason =
                format!("renamed to {new_name}").chars().take(REASON_CHARACTERS_MAX).collect();
            let what = DeleteReadingsRequest {
                name,
                reason,
                keep_results: true,
                ..DeleteReadingsRequest::default()
            };
            delete(client, device, what, &parts, out).await
        }
        Command::Corrections { device } => list(client, device, out).await,
        Command::Undo { device, numbers } => {
            for number in numbers {
                let Device { id: device_id, module: module_id } = device.clone();
                let done =
                    client.call(UndoCorrectionRequest { device_id, module_id, number }).await?;
                let done = CorrectionResult { number: None, ..done };
                report(&done, &format!("Correction {number} is undone"), out)?;
            }
            Ok(())
        }
    }
}

fn report(done: &CorrectionResult, text: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(done));
    }
    let number = done.number.map(|it| format!(" (correction {it})")).unwrap_or_default();
    let pending = if done.pending { " Hourly figures will follow." } else { "" };
    out.line(&format!("{text}{number}.{pending}"))
}

fn report_results(done: &CorrectionResult, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json || done.deleted == 0 && !done.pending {
        return Ok(());
    }
    if !done.results.is_empty() {
        out.line(&format!("Also deleted their results: {}.", done.results.join(", ")))?;
    }
    if !done.assets.is_empty() {
        let assets = done.assets.join(", ");
        out.line(&format!("Also deleted the results of assets: {assets}."))?;
    }
    Ok(())
}

/// `what` lacks the device and the period.
async fn delete(
    client: &Client,
    device: Device,
    what: DeleteReadingsRequest,
    parts: &[(Timestamp, Timestamp)],
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut has_deleted = false;
    for (from, until) in parts {
        let Device { id: device_id, module: module_id } = device.clone();
        let (from, until) = (Some(*from), Some(*until));
        let request = DeleteReadingsRequest { device_id, module_id, from, until, ..what.clone() };
        let done = client.call(request).await?;
        if done.number.is_some() {
            has_deleted = true;
            let what =
                if done.pending { "them".to_owned() } else { counted(done.deleted, "reading") };
            report(&done, &format!("Deleted {what}"), out)?;
            report_results(&done, out)?;
        }
    }
    if has_deleted {
        Ok(())
    } else {
        report(&CorrectionResult::default(), "No reading matches", out)
    }
}

fn new_path(name: &str, new_name: &str) -> Result<Vec<Segment>, Failure> {
    let parsed = |name: &str| {
        let path = Path::parse(name).map_err(|wrong| Failure::Usage(format!("{name}: {wrong}")));
        path.map(|it| it.segments)
    };
    let path = parsed(new_name)?;
    if written(&path) == written(&parsed(name)?) || nested(&path, String::new()).is_none() {
        return Err(Failure::Usage("give another name for a reading".to_owned()));
    }
    Ok(path)
}

/// Returns how many readings the new name has got. It fails unless all are there.
async fn copy(
    client: &Client,
    Device { id, module }: &Device,
    [name, new_name]: [&str; 2],
    parts: &[(Timestamp, Timestamp)],
) -> Result<u64, Failure> {
    let path = new_path(name, new_name)?;
    let stopped = |problem: &str| {
        Failure::Failed(format!(
            "nothing is deleted, but the copies so far stay under {new_name}. {problem}"
        ))
    };
    let mut copied = 0;
    for (from, until) in parts {
        let (device_id, module_id, name) = (id.clone(), module.clone(), name.to_owned());
        let (from, until) = (Some(*from), Some(*until));
        let mut request = ListReadingsRequest {
            device_id: device_id.clone(),
            module_id: module_id.clone(),
            name: name.clone(),
            from,
            until,
            page_size: 1_000,
            page_token: String::new(),
        };
        let (every, with_increase) =
            (Some(prost_types::Duration { seconds: HOUR_S, nanos: 0 }), false);
        let hours = SummarizeReadingsRequest {
            device_id,
            module_id,
            name,
            from,
            until,
            every,
            with_increase,
        };
        let expected =
            copied + client.call(hours).await?.buckets.iter().map(|it| it.count).sum::<u64>();
        loop {
            let page = client.call(request.clone()).await?;
            copied += page.readings.len() as u64;
            let samples = page.readings.iter().filter_map(|it| {
                let time = it.time?;
                let time_ms = time.seconds.unsigned_abs() * 1_000
                    + u64::from(time.nanos.unsigned_abs()) / 1_000_000;
                Some(Sample { time_ms, values: nested(&path, it.value.clone())? })
            });
            let (device_id, module_id) = (id.clone(), module.clone());
            let devices = vec![DeviceSamples { device_id, module_id, samples: samples.collect() }];
            for result in client.call(ImportReadingsRequest { devices }).await?.results {
                if let Some(error) = result.error {
                    return Err(stopped(&format!("The import failed: {}", error.message)));
                }
                if let Some(RefusedSample { index, problem }) = result.refused.first() {
                    let at = page.readings.get(*index as usize).and_then(|it| it.time);
                    let at = json::time_cell(at);
                    return Err(stopped(&format!("At {at}, {problem}: delete that reading first")));
                }
            }
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        if copied < expected {
            return Err(stopped("Only rollups have some of the readings: give a later --since"));
        }
    }
    Ok(copied)
}

async fn list(client: &Client, device: Device, out: &mut Output<'_>) -> Result<(), Failure> {
    let request = ListCorrectionsRequest { device_id: device.id, module_id: device.module };
    let all = client.call(request).await?.corrections;
    if out.form() == Form::Json {
        return all.iter().try_for_each(|it| out.json(&json::of(it)));
    }
    let mut table =
        Table::new(&["NUMBER", "MADE", "NAME", "FROM", "UNTIL", "CHANGE", "RESULTS", "REASON"]);
    for it in all {
        let bounds = [("below", it.below), ("above", it.above)].into_iter();
        let bounds = bounds.filter_map(|(word, bound)| Some(format!(" {word} {}", bound?)));
        let bounds = bounds.collect::<Vec<_>>().join(" or");
        let action = if it.set { "set" } else { "deleted" };
        let undone = if it.undone { ", undone" } else { "" };
        let [made, from, until] = [it.time, it.from, it.until].map(json::time_cell);
        table.row([
            it.number.to_string(),
            made,
            it.name,
            from,
            until,
            format!("{action}{bounds}{undone}"),
            it.results.join(", "),
            it.reason,
        ]);
    }
    out.table(&table)
}
