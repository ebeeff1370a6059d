//! What the factory has before it starts: the types of its devices, and two weeks of readings.
//!
//! The history of a device ends when its type was created. So each start imports the same samples, and the hub skips those
//! that it has.

use std::path::Path;

use drover_proto::admin::{
    DeviceSamples, GetDefinitionRequest, ImportReadingsRequest, PutDefinitionRequest, Sample,
};
use tonic::Code;

use super::factory::{DEVICES, Machine, Part, STATION};
use crate::Failure;
use crate::client::{Client, HubArguments};

const EVERY_MS: u64 = 15 * 60_000;
const SAMPLES: u64 = 14 * 24 * 3_600_000 / EVERY_MS;
/// The station's assets begin with six hours of values. For these, a member needs a sample in each minute.
const RECENT_EVERY_MS: u64 = 30_000;
const RECENT_SAMPLES: u64 = 6 * 3_600_000 / RECENT_EVERY_MS;

/// Creates the device types and imports the history, at the hub whose folder this is.
pub async fn import_history(folder: &Path) -> Result<(), Failure> {
    import(folder, DEVICES.iter().enumerate().collect(), EVERY_MS, SAMPLES).await
}

/// The same for the last hours of the pumping station. It must precede the assets, which compute their past only once.
pub async fn import_station(folder: &Path) -> Result<(), Failure> {
    let parts = DEVICES.iter().enumerate().filter(|(_, part)| part.area == STATION).collect();
    import(folder, parts, RECENT_EVERY_MS, RECENT_SAMPLES).await
}

async fn import(
    folder: &Path,
    parts: Vec<(usize, &'static Part)>,
    every_ms: u64,
    count: u64,
) -> Result<(), Failure> {
    let client = HubArguments::of_profile(folder).client()?;
    // All types come first, because the console needs their units at once.
    let mut ends_ms = Vec::new();
    for (_, part) in &parts {
        ends_ms.push(define_type(&client, part).await?);
    }
    for ((number, part), end_ms) in parts.into_iter().zip(ends_ms) {
        let machine = Machine::new(part, number);
        let times = (0..count).rev().map(|age| (end_ms / every_ms).saturating_sub(age) * every_ms);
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
