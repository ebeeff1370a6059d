//! `drover rules test` and `drover rules canary`: what a rule would have done, and how two of its versions differ.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use drover_base::clock;
use drover_proto::admin::{
    CompareRuleRequest, CompareRuleResponse, ExplainRuleRequest, PastAlarm, TestRuleRequest,
    TestRuleResponse,
};
use humantime::format_duration;
use prost_types::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use super::{KIND, only_acts};
use crate::client::Client;
use crate::json::{self, object_argument};
use crate::output::{Form, Output, Table, counted};
use crate::times::{self, time};
use crate::{Failure, definitions, plot};

/// Differences that are listed for each version. JSON has all.
const LISTED_MAX: usize = 10;
/// Columns of the picture of a test.
const COLUMNS: u64 = 64;
const WRITTEN: &str = "a string takes everything";

#[derive(Debug, Args)]
pub(crate) struct Test {
    name: String,
    /// Test this rule in place of the one that is defined: a JSON object; @FILE reads it from a file.
    #[arg(long, value_name = "RULE")]
    document: Option<String>,
    /// Start with the messages of this time (2026-11-22T10:00:00Z), or this long ago (90d).
    #[arg(long, value_name = "TIME", default_value = "7d")]
    since: String,
    /// End with the messages of this time, or this long ago. Without it, now.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Show why the rule fires for this device or asset, or does not: its values and verdicts.
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// A module of the device.
    #[arg(long, value_name = "ID", requires = "device")]
    module: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Canary {
    name: String,
    /// Start at this time, or this long ago. Without it, when the rule was last changed.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
}

pub(super) async fn test(test: Test, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let now_ms = clock::unix_ms();
    let (since, end) = (time(&test.since, now_ms)?, times::optional(test.until.as_deref())?);
    let until = end.unwrap_or(time("0s", now_ms)?);
    let document = test.document.as_deref().map(object_argument).transpose()?.unwrap_or_default();
    if let Some(device_id) = test.device {
        let request = ExplainRuleRequest {
            name: test.name,
            document,
            device_id,
            module_id: test.module.unwrap_or_default(),
            since: Some(since),
            until: end,
            ..ExplainRuleRequest::default()
        };
        return super::explain::device(request, client, out).await;
    }
    super::warn_of_names(client, test.name.clone(), document.clone()).await;
    let (name, began) = (test.name, Instant::now());
    let stored = definitions::all(client, KIND).await?.into_iter().find(|rule| rule.name == name);
    // A version that is not defined yet is compared with the one that is.
    let has_other = !document.is_empty() && stored.is_some();
    let stored = stored.as_ref().map(definitions::document).unwrap_or_default();
    // An empty text is no JSON, so the stored rule is tested then.
    let tested: Value = drover_core::json::from_str(&document).unwrap_or_else(|_| stored.clone());
    let compared = if has_other {
        client.call(CompareRuleRequest { name, document, since: Some(since), until: end }).await?
    } else {
        let request = TestRuleRequest { name, document, since: Some(since), until: end };
        let candidate = Some(client.call(request).await?);
        CompareRuleResponse { candidate, ..CompareRuleResponse::default() }
    };
    if out.form() == Form::Json {
        return out.json(&json::of(&compared));
    }
    let result = compared.candidate.clone().unwrap_or_default();
    let counts = counts(&result.alarms, &since, &until);
    if let Some(picture) = plot::draw(&counts).filter(|_| result.alarm_count > 0) {
        picture.lines().try_for_each(|line| out.line(line))?;
    }
    let (span, took) = (between(&since, &until), began.elapsed().as_secs_f64());
    out.line(&format!(
        "{}, {} in {took:.1} s: {}",
        covered(&result, span),
        read(&result),
        outcome(&result, &tested)
    ))?;
    if let Some(data) = data(&result) {
        out.line(&data)?;
    }
    let Some(present) = &compared.present else { return Ok(()) };
    out.line(&format!("the present version: {}", outcome(present, &stored)))?;
    print_difference(&compared, ["new", "present"], &tested, out)
}

pub(super) async fn canary(
    canary: Canary,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let since = times::optional(canary.since.as_deref())?;
    let request =
        CompareRuleRequest { name: canary.name.clone(), since, ..CompareRuleRequest::default() };
    let compared = client.call(request).await?;
    if out.form() == Form::Json {
        return out.json(&json::of(&compared));
    }
    let rule = definitions::document(&definitions::get(client, KIND, &canary.name).await?);
    let mut table = Table::new(&["SINCE", &json::time_cell(compared.since)]);
    for (title, result, version) in [
        ("THE CANARY", &compared.candidate, &rule),
        ("THE STABLE VERSION IN ITS PLACE", &compared.present, &rule["stable"]),
        ("THE CANARY ON THE OTHER DEVICES", &compared.rest, &rule),
    ] {
        if let Some(result) = result {
            table.row([title, &format!("{}: {}", read(result), outcome(result, version))]);
        }
    }
    out.table(&table)?;
    print_difference(&compared, ["canary", "stable"], &rule, out)
}

/// `names`: of the candidate and of the other version.
fn print_difference(
    compared: &CompareRuleResponse,
    names: [&str; 2],
    candidate: &Value,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let [noun, begin, end] = if only_acts(candidate) {
        ["action", "BEGAN", "ENDED"]
    } else {
        ["alarm", "RAISED", "CLEARED"]
    };
    let Some(difference) = &compared.difference else {
        return out.line(&format!(
            "there are too many {noun}s to compare them one by one: use a later --since"
        ));
    };
    let sides = [&difference.only_candidate, &difference.only_present];
    if sides.iter().all(|alarms| alarms.is_empty()) {
        return out.line(&format!("no version has an {noun} that the other one lacks"));
    }
    let mut table = Table::new(&["ONLY", "DEVICE", begin, end]);
    for (name, alarms) in names.into_iter().zip(sides) {
        for alarm in alarms.iter().rev().take(LISTED_MAX) {
            let [raised, cleared] = [alarm.raised, alarm.cleared].map(json::time_cell);
            table.row([name, &json::name(&alarm.device_id, &alarm.module_id), &raised, &cleared]);
        }
        if alarms.len() > LISTED_MAX {
            table.row([name, &format!("and {} earlier", alarms.len() - LISTED_MAX), "", ""]);
        }
    }
    out.table(&table)
}

fn between(from: &Timestamp, until: &Timestamp) -> Duration {
    Duration::from_secs(u64::try_from(until.seconds - from.seconds).unwrap_or_default())
}

/// The length of a test. If the data covers less than nine tenths of it, says both.
fn covered(result: &TestRuleResponse, span: Duration) -> String {
    match result.data_from.zip(result.data_until).map(|(from, until)| between(&from, &until)) {
        None => format!("no data in {}", length(span)),
        Some(data) if data < span / 10 * 9 => {
            format!("data for only {} of {}", length(data), length(span))
        }
        Some(_) => length(span),
    }
}

/// The period that had data, and how much of it the rule could not judge.
fn data(result: &TestRuleResponse) -> Option<String> {
    let [from, until] = [result.data_from?, result.data_until?].map(Some).map(json::time_cell);
    let per_cent = 100.0 * result.undefined_share;
    Some(format!(
        "data from {from} to {until}; the rule was undefined for {per_cent:.0} % of that time"
    ))
}

/// In whole days if there are several, because months have no fixed length.
fn length(span: Duration) -> String {
    match (span.as_secs() + 3_600) / (24 * 3_600) {
        days @ 2.. => counted(days, "day"),
        _ => format_duration(Duration::from_secs(span.as_secs())).to_string(),
    }
}

/// How many alarms begin in each part of the time.
fn counts(alarms: &[PastAlarm], since: &Timestamp, until: &Timestamp) -> Vec<Option<f64>> {
    let span = u64::try_from(until.seconds - since.seconds).unwrap_or_default().max(1);
    let mut counts = BTreeMap::<u64, u32>::new();
    for raised in alarms.iter().filter_map(|alarm| alarm.raised.as_ref()) {
        let after = u64::try_from(raised.seconds - since.seconds).unwrap_or_default();
        *counts.entry((after * COLUMNS / span).min(COLUMNS - 1)).or_default() += 1;
    }
    (0..COLUMNS).map(|column| Some(f64::from(*counts.get(&column).unwrap_or(&0)))).collect()
}

fn read(result: &TestRuleResponse) -> String {
    format!("{} of {}", counted(result.items, "message"), counted(result.devices, "device"))
}

/// `rule`: the document that was tested.
fn outcome(result: &TestRuleResponse, rule: &Value) -> String {
    if only_acts(rule) { acted(result) } else { done(result) }
}

fn acted(result: &TestRuleResponse) -> String {
    if result.alarm_count == 0 {
        return "it would not have acted".to_owned();
    }
    let mut text = format!("it would have acted {}", counted(result.actions, "time"));
    if result.targets.is_empty() {
        write!(text, " on {}", counted(result.alarmed_devices, "device")).expect(WRITTEN);
    } else {
        write!(text, " on {}", result.targets.join(", ")).expect(WRITTEN);
    }
    if result.clear_actions > 0 {
        write!(text, ", and {} at the end", counted(result.clear_actions, "time")).expect(WRITTEN);
    }
    if result.over_budget > 0 {
        write!(text, ", with {} more over the budget", result.over_budget).expect(WRITTEN);
    }
    text
}

fn done(result: &TestRuleResponse) -> String {
    if result.alarm_count == 0 {
        return "no alarm".to_owned();
    }
    let devices = counted(result.alarmed_devices, "device");
    let mut text = format!("{} on {devices}", counted(result.alarm_count, "alarm"));
    if result.actions + result.over_budget > 0 {
        write!(text, ", {}", counted(result.actions, "action")).expect(WRITTEN);
    }
    if result.clear_actions > 0 {
        write!(text, " and {} on clear", result.clear_actions).expect(WRITTEN);
    }
    if !result.targets.is_empty() {
        write!(text, " for {}", result.targets.join(", ")).expect(WRITTEN);
    }
    if result.over_budget > 0 {
        write!(text, " and {} over the budget", result.over_budget).expect(WRITTEN);
    }
    format!("{text}. Longest: {}", length(Duration::from_millis(result.longest_ms)))
}
