//! Enrollments and registrations (Azure: Device Provisioning Service, service REST API).

use std::sync::Arc;

use drover_cluster::Error;
use drover_core::access::Permission::{self, ClusterAdmin, RegistryRead, RegistryWrite};
use drover_core::change::{Condition, Refusal};
use drover_core::definitions::Kind::{self, Enrollment, EnrollmentGroup};
use drover_core::definitions::{ABSENT, Definition};
use drover_core::document::{self, Object};
use drover_core::json::parse_object;
use drover_core::provisioning::RegistrationId;
use drover_core::query::records::Filter;
use drover_edge::provisioning::records;
use drover_edge::service::pages::{page_start, page_token};
use drover_edge::service::parameters::registration_id;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::enrollment_record::exact;
use super::queries::Statement;
use super::request::{Call, condition, invalid};
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::problem::Problem;

/// Enrollments in one bulk call, as in Azure.
const BULK_MAX: usize = 10;
/// Enrollments contain keys, so reading needs the same permission as writing.
const ADMIN: &[Permission] = Enrollment.properties().write;
const READ: &[Permission] = &[ClusterAdmin, RegistryRead];
const WRITE: &[Permission] = &[ClusterAdmin, RegistryWrite];

pub(super) fn operations() -> Vec<Operation> {
    vec![
        operation("GET /enrollments/{id}", ADMIN, |call| get(call, Enrollment)),
        operation("PUT /enrollments/{id}", ADMIN, |call| put(call, Enrollment)),
        operation("DELETE /enrollments/{id}", ADMIN, |call| delete(call, Enrollment)),
        operation("POST /enrollments", ADMIN, |call| bulk(call, Enrollment)),
        operation("POST /enrollments/query", ADMIN, |call| query(call, Enrollment)),
        operation("POST /enrollments/{id}/attestationmechanism", ADMIN, |call| {
            attestation(call, Enrollment)
        }),
        operation("GET /enrollmentGroups/{id}", ADMIN, |call| get(call, EnrollmentGroup)),
        operation("PUT /enrollmentGroups/{id}", ADMIN, |call| put(call, EnrollmentGroup)),
        operation("DELETE /enrollmentGroups/{id}", ADMIN, |call| delete(call, EnrollmentGroup)),
        operation("POST /enrollmentGroups", ADMIN, |call| bulk(call, EnrollmentGroup)),
        operation("POST /enrollmentGroups/query", ADMIN, |call| query(call, EnrollmentGroup)),
        operation("POST /enrollmentGroups/{id}/attestationmechanism", ADMIN, |call| {
            attestation(call, EnrollmentGroup)
        }),
        operation("GET /registrations/{id}", READ, get_registration),
        operation("POST /registrations/{id}/query", READ, query_registrations),
        operation("DELETE /registrations/{id}", WRITE, delete_registration),
    ]
}

/// The name of the definition.
fn stored(kind: Kind, id: &str) -> String {
    if kind == Enrollment { id.to_ascii_lowercase() } else { id.to_owned() }
}

async fn get(call: Call, kind: Kind) -> Answer {
    let found = call.cluster().definition(kind, &stored(kind, call.name("id")))?;
    Ok(response::tagged(found.etag, with_state(&call, &found).await?))
}

/// The record without keys. That of a single device has its registration.
async fn with_state(call: &Call, definition: &Definition) -> Result<Value, Problem> {
    let mut record = records::enrollment(definition);
    if definition.kind == Enrollment {
        match state(call, &registration_id(&definition.name)?).await {
            Err(Error::Refused(Refusal::RegistrationNotFound { .. })) => {}
            state => record["registrationState"] = state?,
        }
    }
    Ok(record)
}

async fn state(call: &Call, id: &RegistrationId) -> Result<Value, Error> {
    let (device, registration) = call.cluster().registration(id).await?;
    Ok(records::registration(&device, &registration, &call.server.authorizer.host_names))
}

#[expect(clippy::unused_async, reason = "the router takes futures")]
async fn attestation(call: Call, kind: Kind) -> Answer {
    let found = call.cluster().definition(kind, &stored(kind, call.name("id")))?;
    call.cluster().record_secret_read(kind.name(), &found.name);
    Ok(response::json(&records::enrollment_with_keys(&found)["attestation"]))
}

/// Without `If-Match` it only creates.
async fn put(call: Call, kind: Kind) -> Answer {
    let (if_match, record) = (call.if_match()?.unwrap_or(ABSENT), object(call.text())?);
    let made = write(&call, kind, call.name("id"), if_match, record).await?;
    if if_match != ABSENT {
        call.cluster().record_secret_read(kind.name(), &made.name);
    }
    Ok(response::tagged(made.etag, records::enrollment_with_keys(&made)))
}

async fn write(
    call: &Call,
    kind: Kind,
    id: &str,
    if_match: Condition,
    mut record: Object,
) -> Result<Arc<Definition>, Problem> {
    let (name, member) = (stored(kind, id), records::id_member(kind));
    if text(&record, member).is_some_and(|named| stored(kind, named) != name) {
        return Err(invalid(format!("{member} is not the id in the path")));
    }
    // The device shall be called as it was written here.
    if name != id && text(&record, "deviceId").is_none() {
        record.insert("deviceId".to_owned(), document::Value::Text(id.to_owned()));
    }
    Ok(call.server.writer.put(&call.caller, kind, &name, if_match, record).await?)
}

async fn delete(call: Call, kind: Kind) -> Answer {
    let if_match = call.if_match()?.unwrap_or(Condition::Any);
    call.server.writer.delete(&call.caller, kind, &stored(kind, call.name("id")), if_match).await?;
    Ok(response::no_content())
}

#[derive(Deserialize)]
struct Bulk {
    mode: Mode,
    #[serde(alias = "enrollmentGroups")]
    enrollments: Vec<Box<RawValue>>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Mode {
    Create,
    Update,
    UpdateIfMatchETag,
    Delete,
}

/// Each enrollment succeeds or fails on its own.
async fn bulk(call: Call, kind: Kind) -> Answer {
    let Bulk { mode, enrollments } = call.json()?;
    if !(1..=BULK_MAX).contains(&enrollments.len()) {
        return Err(invalid(format!("send 1 to {BULK_MAX} enrollments at a time")));
    }
    let parsed: Result<Vec<_>, _> =
        enrollments.iter().map(|record| object(record.get().as_bytes())).collect();
    let (member, mut errors) = (records::id_member(kind), Vec::new());
    for record in parsed? {
        let id = text(&record, member).unwrap_or_default().to_owned();
        if let Err(problem) = change(&call, kind, &id, mode, record).await {
            let (code, text) = (problem.code.0, problem.text());
            errors.push(json!({ member: id, "errorCode": code, "errorStatus": text }));
        }
    }
    Ok(response::json(json!({ "isSuccessful": errors.is_empty(), "errors": errors })))
}

async fn change(
    call: &Call,
    kind: Kind,
    id: &str,
    mode: Mode,
    record: Object,
) -> Result<(), Problem> {
    let (cluster, name) = (call.cluster(), stored(kind, id));
    let if_match = match mode {
        Mode::Create => ABSENT,
        Mode::Update => cluster.definition(kind, &name).map(|_| Condition::Any)?,
        Mode::UpdateIfMatchETag => {
            condition(text(&record, "etag").ok_or_else(|| invalid("give its etag"))?)?
        }
        Mode::Delete => {
            return Ok(call
                .server
                .writer
                .delete(&call.caller, kind, &name, Condition::Any)
                .await?);
        }
    };
    write(call, kind, id, if_match, record).await.map(drop)
}

/// A condition removes records from a page, so a page may be short although more follow.
async fn query(call: Call, kind: Kind) -> Answer {
    let (filter, limit) = (filter(&call)?, call.page_size()?);
    let found = call.cluster().definitions(kind, call.continuation().as_deref(), limit)?;
    let last = found.last().map(|last| last.name.clone());
    let has_more = !call.cluster().definitions(kind, last.as_deref(), 1)?.is_empty();
    let mut page = Vec::new();
    for definition in &found {
        page.push(with_state(&call, definition).await?);
    }
    // The SDK for C compares these names with regard to case.
    let item_type = if kind == Enrollment { "Enrollment" } else { "EnrollmentGroup" };
    Ok(response::page(item_type, matching(page, &filter)?, last.filter(|_| has_more)))
}

async fn get_registration(call: Call) -> Answer {
    Ok(response::json(state(&call, &registration_id(call.name("id"))?).await?))
}

async fn query_registrations(call: Call) -> Answer {
    let (cluster, filter) = (call.cluster(), filter(&call)?);
    let shards = cluster.meta().ok_or(Error::NotInitialized)?.shard_count;
    let from = page_start(&call.continuation().unwrap_or_default(), shards)?;
    let page = cluster.registrations(Some(call.name("id")), from, call.page_size()?).await?;
    let host_names = &call.server.authorizer.host_names;
    let states = page
        .registrations
        .iter()
        .map(|(device, known)| records::registration(device, known, host_names));
    Ok(response::page(
        "DeviceRegistration",
        matching(states.collect(), &filter)?,
        page.next.map(page_token),
    ))
}

async fn delete_registration(call: Call) -> Answer {
    let if_match = call.if_match()?.unwrap_or(Condition::Any);
    call.cluster().forget_registration(&registration_id(call.name("id"))?, if_match).await?;
    Ok(response::no_content())
}

/// Azure ignores the query, so clients send anything: nothing, bare text, or a Python object (`az iot`). A condition must be valid.
fn filter(call: &Call) -> Result<Filter, Problem> {
    let query = call.json().map(|Statement { query }| query).or_else(|_| call.json());
    let query = query.unwrap_or_else(|_| String::from_utf8_lossy(call.text()).into_owned());
    let has_condition = query.to_ascii_lowercase().contains("where");
    let filter = Filter::parse(if has_condition { &query } else { "*" });
    filter.map_err(|wrong| invalid(format!("query: {wrong}")))
}

fn matching(records: Vec<Value>, filter: &Filter) -> Result<Vec<Value>, Problem> {
    let mut matching = Vec::new();
    for record in records {
        let holds = filter.holds(&parse_object(record.to_string().as_bytes()).unwrap_or_default());
        matching.extend(holds.map_err(|over| invalid(format!("query: {over}")))?.then_some(record));
    }
    Ok(matching)
}

fn object(json: &[u8]) -> Result<Object, Problem> {
    parse_object(json).map(exact).map_err(|wrong| invalid(wrong.to_string()))
}

/// An empty text counts as absent.
fn text<'a>(record: &'a Object, member: &str) -> Option<&'a str> {
    let document::Value::Text(text) = record.get(member)? else { return None };
    Some(text.as_str()).filter(|text| !text.is_empty())
}
