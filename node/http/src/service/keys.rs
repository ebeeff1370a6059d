//! New keys for up to a hundred devices and modules, as `az iot hub device-identity renew-key` asks for them.

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use drover_base::credentials::keys::{key_text, random_key};
use drover_base::device_json::BULK_MAX;
use drover_cluster::wire::Invalid;
use drover_core::access::Permission::RegistryWrite;
use drover_core::change::Condition;
use drover_core::device::{Authentication, Device};
use drover_core::operations::Update;
use drover_edge::service::identities;
use drover_edge::service::parameters::identity;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::request::{Call, invalid};
use super::response::{self, Answer};
use super::router::{Operation, operation};
use crate::azure::problem::Problem;

pub(super) fn operations() -> Vec<Operation> {
    vec![operation("POST /devices/keys/regenerate", &[RegistryWrite], regenerate)]
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    policy_key: Which,
    devices: Vec<Item>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
enum Which {
    PrimaryKey,
    SecondaryKey,
    Both,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    id: String,
    module_id: Option<String>,
}

/// Each identity succeeds or fails on its own.
async fn regenerate(call: Call) -> Answer {
    let Request { policy_key, devices } = call.json()?;
    if devices.len() > BULK_MAX {
        return Err(invalid(format!("send at most {BULK_MAX} devices at once")));
    }
    call.cluster().pace_bulk(devices.len()).await;
    let (mut rotated, mut errors) = (Vec::new(), Vec::new());
    for item in &devices {
        match rotate(&call, item, policy_key).await {
            Ok(keys) => rotated.push(keys),
            Err(problem) => errors.push(json!({
                "id": item.id,
                "moduleId": item.module_id,
                "errorCode": problem.code.1,
                "errorStatus": problem.text(),
            })),
        }
    }
    let status = if errors.is_empty() { StatusCode::OK } else { StatusCode::MULTI_STATUS };
    let result = json!({ "policyKey": policy_key, "rotatedKeys": rotated, "errors": errors });
    Ok((status, response::json(result)).into_response())
}

async fn rotate(call: &Call, item: &Item, which: Which) -> Result<Value, Problem> {
    let id = identity(&item.id, item.module_id.as_deref().unwrap_or_default())?;
    let new = [Which::PrimaryKey, Which::SecondaryKey]
        .map(|key| [key, Which::Both].contains(&which).then(random_key));
    let update = |device: &Device| {
        let Authentication::Sas { primary, secondary } = &device.authentication else {
            return Err(Invalid::new("id", "it has no keys: replace its certificate instead"));
        };
        let authentication = Some(Authentication::Sas {
            primary: new[0].as_ref().unwrap_or(primary).clone(),
            secondary: new[1].as_ref().unwrap_or(secondary).clone(),
        });
        Ok(Update { if_match: Condition::Any, status: None, status_reason: None, authentication })
    };
    identities::change(call.cluster(), &id, Condition::Any, update).await?;
    call.cluster().record_secret_read("device", id.as_str());
    let [primary, secondary] = new.map(|key| key.as_ref().map(key_text));
    Ok(
        json!({ "id": item.id, "moduleId": item.module_id, "primaryKey": primary, "secondaryKey": secondary }),
    )
}
