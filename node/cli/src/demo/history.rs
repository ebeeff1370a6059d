//! What the factory has before it starts: the types of its devices, and two weeks of readings.
//!
//! The history of a device ends when its type was created. So each start imports the same samples, and the hub skips those
//! that it has.

use std::path::Path;

use drover_proto::admin::{
    DeviceSamples, GetDefinitionRequest, ImportReadingsRequest, PutDefinitionRequest, Sample,
};
use tonic::Code;

use super::factory::{DEVICES, Machine, Part};
use crate::Failure;
use crate::client::{Client, HubArguments};

const EVERY_MS: u64 = 15 * 60_000;
const SAMPLES: u64 = 14 * 24 * 3_600_000 / EVERY_MS;

/// Creates the device types and imports the history, at the hub whose folder this is.
pub async fn import_history(folder: &Path) -> Result<(), Failure> {
    let client = HubArguments::of_profile(folder).client()?;
    // All types come first, because the console needs their units at once.
    let mut ends_ms = Vec::new();
    for part in DEVICES {
        ends_ms.push(define_type(&client, part).await?);
    }
    for (number, (part, end_ms)) in DEVICES.iter().zip(ends_ms).enumerate() {
        let machine = Machine::new(part, number);
        let times =
            (0..SAMPLES).rev().map(|age| (end_ms / EVERY_MS).saturating_sub(age) * EVERY_MS);
        let sample = |time_ms| Sample { time_ms, values: machine.remember(time_ms).to_string() };
        let (device_id, samples) = (part.id.to_owned(), times.map(sample).collect());
        let devices = vec![DeviceSamples { device_id, module_id: String::new(), samples }];
        let results = client.call(ImportReadingsRequest { devices }).await?.results;
        if let Some(error) = results.into_iter().find_map(|result| result.error) {
            return Err(Failure::Failed(format!("{}: {}", part.id, error.message)));
        }
    }
    Ok(())
}

/// Returns when the type was created. One that exists stays as people have changed it.
async fn define_type(client: &Client, part: &Part) -> Result<u64, Failure> {
    let (kind, name) = ("device-type".to_owned(), part.device_type());
    let found = client.call(GetDefinitionRequest { kind: kind.clone(), name: name.clone() }).await;
    let definition = match found {
        Err(status) if status.code() == Code::NotFound => {
            let (document, if_match) = (part.type_document().to_string(), String::new());
            client.call(PutDefinitionRequest { kind, name, document, if_match }).await?
        }
        found => found?,
    };
    Ok(definition.created.unwrap_or_default().seconds.unsigned_abs() * 1_000)
}
