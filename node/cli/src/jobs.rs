//! `drover jobs`: patch the twins or call a method of many devices, and see how each has fared.

use std::time::Duration;

use clap::{Args, Subcommand};
use drover_proto::admin::{
    CancelJobRequest, GetJobRequest, Job, ListJobsRequest, QueryDevicesRequest, ScheduleJobRequest,
};
use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::Code;

use super::client::Client;
use super::definitions::{self, text};
use super::json::{self, Printed, object_argument};
use super::output::{Form, Output, Table, counted, json_text};
use super::{Failure, times};

const POLL_EVERY: Duration = Duration::from_millis(500);
/// Polls in a row that may go unanswered, as during an election.
const FAILURES_MAX: u32 = 20;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Merge tags or desired properties into the twin of each device that matches.
    Patch {
        #[command(flatten)]
        plan: Plan,
        /// A JSON object, @FILE, or - for standard input.
        #[arg(long, value_name = "JSON", required_unless_present = "desired")]
        tags: Option<String>,
        /// Desired properties: a JSON object, @FILE, or - for standard input.
        #[arg(long, value_name = "JSON")]
        desired: Option<String>,
    },
    /// Call a method of each device that matches, at most once.
    Call {
        #[command(flatten)]
        plan: Plan,
        /// The name of the method.
        method: String,
        /// The payload: JSON, @FILE, or - for standard input.
        #[arg(default_value = "null", hide_default_value = true)]
        payload: String,
        /// How long to wait for each device to connect.
        #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = times::for_document)]
        connect_timeout: String,
        /// How long to wait for its answer.
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = times::for_document)]
        response_timeout: String,
    },
    /// List the jobs of the last 30 days.
    List,
    /// Show a job and its progress.
    Get { name: String },
    /// Wait until a job has ended. Fails unless it has succeeded for all its devices.
    Wait { name: String },
    /// Show the result for each device.
    Devices {
        name: String,
        /// Only devices with this status.
        #[arg(long, value_parser = ["pending", "running", "completed", "failed", "canceled"])]
        status: Option<String>,
    },
    /// Stop a job. Nothing is undone.
    Cancel { name: String },
}

#[derive(Debug, Args)]
pub(super) struct Plan {
    /// The name of the job: 1 to 64 letters, digits, - . _
    name: String,
    /// The target devices, such as "tags.site = 'north'", or '*' for all.
    #[arg(long, value_name = "CONDITION")]
    devices: String,
    /// When to start, such as 2027-01-01T02:00:00Z. By default now.
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// The maximum run time. After it, the job starts on no more devices.
    #[arg(long, value_name = "DURATION", default_value = "48h", value_parser = times::for_document)]
    within: String,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let job = match command {
        Command::Patch { plan, tags, desired } => {
            let mut document = Printed::from(json!({}));
            for (name, patch) in [("tags", tags), ("desired", desired)] {
                if let Some(patch) = patch {
                    document.set(name, Printed::document(&object_argument(&patch)?));
                }
            }
            schedule(client, plan, document).await?
        }
        Command::Call { plan, method, payload, connect_timeout, response_timeout } => {
            let document = json!({
                "method": method,
                "payload": json::text_argument(&payload)?,
                "connectTimeout": connect_timeout,
                "responseTimeout": response_timeout,
            });
            schedule(client, plan, document.into()).await?
        }
        Command::Get { name } => {
            definitions::warn_of_skips(client, "job", &name).await;
            get(client, &name).await?
        }
        Command::Cancel { name } => client.call(CancelJobRequest { name }).await?,
        Command::List => return show(&all(client).await?, out),
        Command::Wait { name } => {
            let ended = wait(client, &name, out).await;
            definitions::warn_of_skips(client, "job", &name).await;
            return ended;
        }
        Command::Devices { name, status } => return devices(client, &name, status, out).await,
    };
    show(&[job], out)
}

async fn schedule(client: &Client, plan: Plan, mut document: Printed) -> Result<Job, Failure> {
    document.set("devices", json!(plan.devices));
    document.set("start", json!(plan.start));
    document.set("deadline", json!(plan.within));
    let request = ScheduleJobRequest { name: plan.name, document: json_text(&document) };
    Ok(client.call(request).await?)
}

async fn get(client: &Client, name: &str) -> Result<Job, Failure> {
    Ok(client.call(GetJobRequest { name: name.to_owned() }).await?)
}

async fn all(client: &Client) -> Result<Vec<Job>, Failure> {
    let mut jobs = client.all(ListJobsRequest::default(), |page| page.jobs).await?;
    jobs.sort_by_cached_key(|job| text(&document(job), "start").to_owned());
    Ok(jobs)
}

async fn wait(client: &Client, name: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let passes = |code| matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Unknown);
    let mut failures = 0;
    let job = loop {
        match get(client, name).await {
            Ok(job) if document(&job)["end"].is_object() => break job,
            Ok(_) => failures = 0,
            Err(Failure::Call(status)) if passes(status.code()) && failures < FAILURES_MAX => {
                failures += 1;
            }
            Err(failure) => return Err(failure),
        }
        sleep(POLL_EVERY).await;
    };
    show(std::slice::from_ref(&job), out)?;
    let problem = match (job.status.as_str(), job.failed) {
        ("completed", 0) => return Ok(()),
        ("completed", failed) => format!("has failed for {}", counted(failed.into(), "device")),
        ("cancelled", _) => "was cancelled".to_owned(),
        _ => "ran out of time".to_owned(),
    };
    Err(Failure::Failed(format!("the job {problem}: see drover jobs devices {name}")))
}

async fn devices(
    client: &Client,
    name: &str,
    status: Option<String>,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    // Tells a wrong name from a job without devices. The name of a job needs no escapes.
    get(client, name).await?;
    let status = status.map(|status| format!("AND status = '{status}'")).unwrap_or_default();
    let query = format!("SELECT * FROM devices.jobs WHERE jobId = '{name}' {status}");
    let request = QueryDevicesRequest { query, page_size: 1000, ..Default::default() };
    let (mut pages, mut table) =
        (client.pages(request), Table::new(&["DEVICE", "STATUS", "RESULT"]));
    while let Some(page) = pages.next().await? {
        for row in &page.rows {
            match out.form() {
                Form::Json => out.json(&Printed::document(row))?,
                Form::People => {
                    table.row(cells(&drover_core::json::from_str(row).unwrap_or_default()));
                }
            }
        }
    }
    if out.form() == Form::People { out.table(&table) } else { Ok(()) }
}

fn cells(row: &Value) -> [String; 3] {
    let result = match row["outcome"].get("deviceMethodResponse") {
        Some(answer) => format!("{} {}", answer["status"], answer["payload"]),
        None => text(&row["error"], "description").to_owned(),
    };
    [
        json::name(text(row, "deviceId"), text(row, "moduleId")),
        text(row, "status").to_owned(),
        result,
    ]
}

fn document(job: &Job) -> Value {
    job.definition.as_ref().map(definitions::document).unwrap_or_default()
}

fn show(jobs: &[Job], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = [
        "NAME",
        "STATUS",
        "START",
        "DEVICES",
        "PENDING",
        "RUNNING",
        "SUCCEEDED",
        "FAILED",
        "CONDITION",
    ];
    out.list(jobs, json::of, &columns, |job, table| {
        let (definition, document) = (job.definition.clone().unwrap_or_default(), document(job));
        let counts = [job.devices, job.pending, job.running, job.succeeded, job.failed];
        let [start, condition] = ["start", "devices"].map(|name| text(&document, name).to_owned());
        let first = [definition.name, job.status.clone(), start].into_iter();
        table.row(first.chain(counts.map(|count| count.to_string())).chain([condition]));
    })
}
