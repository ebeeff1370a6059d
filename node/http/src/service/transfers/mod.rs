//! Jobs that import the registry from a file, or export it to one. A job is a definition, so every node answers for it.
//!
//! | file | does |
//! |---|---|
//! | [`runner`] | lets one node run the active job, and another one if that node is lost |
//! | [`work`] | imports and exports |
//! | [`container`] | the folders and buckets that jobs may read and write |

mod container;
mod runner;
mod work;

use std::cmp::Reverse;
use std::sync::Arc;

use drover_cluster::{Cluster, Error};
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Definition, Kind, Properties, Transfer, TransferStatus};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use self::runner::Runner;
use super::request::{Call, invalid};
use super::response::{self, Answer, time};
use super::router::{Operation, operation};
use crate::azure::problem::{Code, Problem};
use drover_edge::service::parameters::PAGE_SIZE_MAX;

/// A new job deletes those that are older than so many others.
const JOBS_KEPT: usize = 100;
/// Leaves room in the definition for a failure that repeats a name.
const REQUEST_BYTES_MAX: usize = 8 * 1024;
pub(super) const JOB_NOT_FOUND: Code = Code(404_002, "JobNotFound");

pub(super) fn operations() -> Vec<Operation> {
    let Properties { read, write, .. } = Kind::Transfer.properties();
    vec![
        operation("POST /jobs/create", write, create),
        operation("GET /jobs", read, |call| async move { list(&call) }),
        operation("GET /jobs/{job}", read, |call| async move { get(&call) }),
        operation("DELETE /jobs/{job}", write, cancel),
    ]
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    r#type: String,
    input_blob_container_uri: Option<String>,
    input_blob_name: Option<String>,
    output_blob_container_uri: String,
    output_blob_name: Option<String>,
    exclude_keys_in_export: Option<bool>,
    include_configurations: Option<bool>,
    configurations_blob_name: Option<String>,
}

impl Request {
    fn transfer(self) -> Result<Transfer, Problem> {
        let (input, blob) =
            match (self.r#type.to_lowercase().as_str(), self.input_blob_container_uri) {
                ("import", Some(input)) => (Some(input), self.input_blob_name),
                ("import", None) => return Err(invalid("an import needs inputBlobContainerUri")),
                ("export", _) => (None, self.output_blob_name),
                _ => return Err(invalid("type: use import or export")),
            };
        let name = |given: Option<String>, usual: &str| {
            given.filter(|name| !name.is_empty()).unwrap_or_else(|| usual.to_owned())
        };
        let configurations = name(self.configurations_blob_name, "configurations.txt");
        Ok(Transfer {
            input,
            output: self.output_blob_container_uri,
            blob: name(blob, "devices.txt"),
            configurations_blob: (self.include_configurations == Some(true))
                .then_some(configurations),
            excludes_keys: self.exclude_keys_in_export.unwrap_or_default(),
            status: TransferStatus::Enqueued,
            progress: 0,
            attempt: 0,
            problem: None,
        })
    }
}

async fn create(call: Call) -> Answer {
    let (cluster, runner) = (call.cluster(), &call.server.transfers);
    if call.body.len() > REQUEST_BYTES_MAX {
        return Err(invalid(format!(
            "a job may have {REQUEST_BYTES_MAX} bytes: use shorter names"
        )));
    }
    let transfer = call.json::<Request>()?.transfer()?;
    let configures = transfer.input.is_some() && transfer.configurations_blob.is_some();
    if configures {
        call.caller.require(Kind::Configuration.properties().write)?;
    }
    for url in transfer.input.iter().chain([&transfer.output]) {
        runner.containers.open(url).map_err(invalid)?;
    }
    for old in newest_first(cluster)?.into_iter().skip(JOBS_KEPT - 1) {
        cluster.delete_definition(Kind::Transfer, &old.name, Condition::Any).await?;
    }
    let name = format!("{:032x}", rand::random::<u128>());
    let job = cluster.define(Kind::Transfer, &name, ABSENT, transfer.document()).await?;
    runner.wake();
    Ok(response::json(shown(&job)))
}

fn list(call: &Call) -> Answer {
    let jobs: Vec<_> = newest_first(call.cluster())?.iter().map(|job| shown(job)).collect();
    Ok(response::list(&jobs))
}

fn get(call: &Call) -> Answer {
    let job = call.cluster().definition(Kind::Transfer, call.name("job"));
    let job =
        job.map_err(|_| Problem::new(JOB_NOT_FOUND, "there is no such import or export job"))?;
    Ok(response::json(shown(&job)))
}

/// The work stops within seconds. What was imported stays. A job that has ended stays as it is.
async fn cancel(call: Call) -> Answer {
    let cancelled =
        |job: &Transfer| Some(Transfer { status: TransferStatus::Cancelled, ..job.unsigned() });
    change(call.cluster(), call.name("job"), cancelled).await?;
    get(&call)
}

/// Changes an active job. False if it is not active, or if `change` gives nothing.
async fn change(
    cluster: &Cluster,
    name: &str,
    change: impl Fn(&Transfer) -> Option<Transfer>,
) -> Result<bool, Error> {
    let declined = Error::Invalid { field: "job".to_owned(), problem: "it has ended".to_owned() };
    let document = |job: Option<&Definition>| {
        let active = job.and_then(Definition::transfer).filter(|job| job.status.is_active());
        active.and_then(&change).map(|job| job.document()).ok_or_else(|| declined.clone())
    };
    match cluster.redefine(Kind::Transfer, name, document).await {
        Err(error) if error == declined => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

fn newest_first(cluster: &Cluster) -> Result<Vec<Arc<Definition>>, Error> {
    let mut jobs = cluster.definitions(Kind::Transfer, None, PAGE_SIZE_MAX)?;
    jobs.sort_by_key(|job| Reverse(job.origin));
    Ok(jobs)
}

fn shown(job: &Definition) -> Value {
    let transfer = job.transfer().expect("it was read by its kind").unsigned();
    let (kind, blob) = match transfer.input {
        Some(_) => ("import", "inputBlobName"),
        None => ("export", "outputBlobName"),
    };
    json!({
        "jobId": job.name,
        "type": kind,
        "status": transfer.status.name(),
        "progress": transfer.progress,
        "startTimeUtc": time(Some(job.created)),
        "endTimeUtc": (!transfer.status.is_active()).then(|| time(Some(job.changed))),
        "inputBlobContainerUri": transfer.input,
        "outputBlobContainerUri": transfer.output,
        blob: transfer.blob,
        "excludeKeysInExport": transfer.excludes_keys,
        "includeConfigurations": transfer.configurations_blob.is_some(),
        "configurationsBlobName": transfer.configurations_blob,
        "failureReason": transfer.problem,
    })
}
