//! Enrollments and registrations as JSON, in the form of Azure's Device Provisioning Service.

use drover_core::definitions::{Definition, Kind};
use drover_core::ids::DeviceId;
use drover_core::json::render_object;
use drover_core::provisioning::{Assignment, Registration};
use serde_json::{Value, json};

use crate::azure_error::timestamp;

/// The member that has the name of an enrollment of this kind.
pub fn id_member(kind: Kind) -> &'static str {
    if kind == Kind::EnrollmentGroup { "enrollmentGroupId" } else { "registrationId" }
}

/// An enrollment or a group, without its symmetric keys.
pub fn enrollment(definition: &Definition) -> Value {
    let mut record = enrollment_with_keys(definition);
    if record["attestation"]["type"] == "symmetricKey" {
        record["attestation"]["symmetricKey"] = json!({});
    }
    record
}

pub fn enrollment_with_keys(definition: &Definition) -> Value {
    let mut record = document(definition);
    if let Some(Value::Object(tpm)) = record.pointer_mut("/attestation/tpm") {
        tpm.remove("challengeKey");
    }
    let policy = json!({ "updateHubAssignment": true, "migrateDeviceData": true });
    for (member, default) in
        [("provisioningStatus", json!("enabled")), ("reprovisionPolicy", policy)]
    {
        if record[member].is_null() {
            record[member] = default;
        }
    }
    // The SDK for C# cannot read a list if one webhook in it has no version.
    if let Some(Value::Object(webhook)) = record.get_mut("customAllocationDefinition") {
        webhook.entry("apiVersion").or_insert_with(|| "2021-10-01".into());
    }
    // The name is in lower case. The record keeps the spelling that it was given with.
    let id = &mut record[id_member(definition.kind)];
    if id.as_str().is_none_or(|id| id.to_ascii_lowercase() != definition.name) {
        *id = definition.name.as_str().into();
    }
    record["etag"] = definition.etag.to_string().into();
    record["createdDateTimeUtc"] = timestamp(definition.created.get()).into();
    record["lastUpdatedDateTimeUtc"] = timestamp(definition.changed.get()).into();
    record
}

pub(crate) fn document(definition: &Definition) -> Value {
    drover_core::json::from_str(&render_object(definition.content.document())).unwrap_or_default()
}

/// `host_names`: those of this hub.
pub fn registration(
    device: &DeviceId,
    registration: &Registration,
    host_names: &[String],
) -> Value {
    let Registration { id, created, updated, latest, hub, .. } = registration;
    let substatus = match latest {
        Assignment::Initial => "initialAssignment",
        Assignment::Repeated => "reprovisionedToInitialAssignment",
        Assignment::Reset => "deviceDataReset",
        Assignment::Migrated => "deviceDataMigrated",
    };
    json!({
        "registrationId": id.as_str(),
        "deviceId": device.as_str(),
        "assignedHub": hub.as_ref().or(host_names.first()),
        "status": if registration.is_revoked { "disabled" } else { "assigned" },
        "substatus": substatus,
        "createdDateTimeUtc": timestamp(created.get()),
        "lastUpdatedDateTimeUtc": timestamp(updated.get()),
        "etag": registration.etag().to_string(),
    })
}
