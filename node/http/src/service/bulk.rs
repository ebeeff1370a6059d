//! Up to a hundred changes of the registry in one request. Each succeeds or fails on its own.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use drover_base::device_json::{BULK_FOOTPRINT_MAX, BULK_MAX, Entry};
use drover_core::access::Permission::RegistryWrite;
use drover_core::json::{check, from_slice_within};
use drover_edge::service::import;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::request::{Call, invalid};
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::problem::{Code, Problem};

const DEFINED_TWICE: Code = Code(400_011, "DeviceDefinedMultipleTimes");
const TOO_MANY_DEVICES: Code = Code(413_002, "TooManyDevices");

pub(super) fn operations() -> Vec<Operation> {
    vec![operation("POST /devices", &[RegistryWrite], change)]
}

async fn change(call: Call) -> Answer {
    let entries = entries(&call)?;
    let outcomes = import::all(call.cluster(), &entries).await;
    let failed = entries.iter().zip(outcomes);
    let errors: Vec<_> =
        failed.filter_map(|(entry, outcome)| Some(error(entry, &outcome.err()?.into()))).collect();
    let status = if errors.is_empty() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    let result = json!({ "isSuccessful": errors.is_empty(), "errors": errors, "warnings": [] });
    Ok((status, response::json(result)).into_response())
}

fn entries(call: &Call) -> Result<Vec<Entry>, Problem> {
    // Counting needs no memory, unlike reading the items.
    let count =
        from_slice_within::<Vec<IgnoredAny>>(call.text(), usize::MAX).map_or(0, |all| all.len());
    if count > BULK_MAX {
        let text = format!("send at most {BULK_MAX} devices at once, not {count}");
        return Err(Problem::new(TOO_MANY_DEVICES, text));
    }
    check(call.text(), BULK_FOOTPRINT_MAX).map_err(|wrong| invalid(wrong.problem))?;
    // The second attempt only finds Azure's error for the body.
    let items: Vec<Box<RawValue>> =
        from_slice_within(call.text(), BULK_FOOTPRINT_MAX).or_else(|_| call.json())?;
    let (mut entries, mut seen) = (Vec::new(), BTreeSet::new());
    for (number, item) in (1..).zip(items) {
        let entry = Entry::parse(item.get().as_bytes());
        let entry = entry.map_err(|problem| invalid(format!("item {number}: {problem}")))?;
        if !seen.insert((entry.device.clone(), entry.module.clone())) {
            let text = format!("item {number} has the id of an earlier item: send each id once");
            return Err(Problem::new(DEFINED_TWICE, text));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// A failed item, in the answer of a bulk call and in the log of an import.
pub(super) fn error(entry: &Entry, problem: &Problem) -> Value {
    json!({
        "deviceId": entry.device,
        "moduleId": Some(&entry.module).filter(|module| !module.is_empty()),
        "errorCode": problem.code.1,
        "errorStatus": problem.text(),
        "operation": format!("{:?}", entry.mode),
    })
}
