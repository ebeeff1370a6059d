//! Deltas between versions of a firmware, in the format of `zstd --patch-from`.
//!
//! The command line makes them, because that takes the memory of several images and minutes of a core.

use std::cmp::Reverse;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use drover_base::firmware::signature::{PrivateKey, delta_statement};
use drover_core::definitions::Firmware as Stored;
use drover_proto::admin::{
    AddFirmwareDeltaRequest, Firmware, GetFirmwareRequest, QueryDevicesRequest,
};
use serde_json::Value;
use zstd::stream::{Decoder, Encoder};

use super::bar::{Bar, size};
use super::transfer::{self, Hashes, PART_BYTES};
use super::{artifact, unreadable};
use crate::Failure;
use crate::client::Client;

/// Deltas that are made unasked: from this many of the most common versions.
const FLEET_VERSIONS_MAX: usize = 3;
/// The largest window that zstd has on 32-bit devices. Both images must be smaller.
const WINDOW_LOG_MAX: u32 = 30;
/// Up to this size, the strongest usual level of zstd takes only seconds.
const SMALL_BYTES_MAX: usize = 16 << 20;
const VERSIONS: &str =
    "SELECT firmware.version AS version, COUNT() AS devices FROM devices GROUP BY firmware.version";

/// Adds the missing deltas from the stored versions that most devices run. `file` has the image, if it is at hand.
pub(super) async fn add_for_fleet(
    client: &Client,
    firmware: &mut Firmware,
    file: Option<&Path>,
    key: Option<&Path>,
) -> Result<(), Failure> {
    let mut stored = super::list(client, firmware.name.clone()).await?;
    stored.retain(|old| {
        old.id != firmware.id && Stored::allows(&firmware.from_versions, Some(&old.version))
    });
    if stored.is_empty() {
        return Ok(());
    }
    let query = QueryDevicesRequest { query: VERSIONS.to_owned(), ..Default::default() };
    let rows = client.call(query).await?.rows;
    let mut rows: Vec<Value> =
        rows.iter().filter_map(|row| drover_core::json::from_str(row).ok()).collect();
    rows.sort_by_key(|row| Reverse(row["devices"].as_u64()));
    let running =
        rows.iter().filter_map(|row| stored.iter().find(|old| row["version"] == old.version));
    let is_missing =
        |old: &&Firmware| firmware.deltas.iter().all(|delta| delta.from_version != old.version);
    let bases: Vec<_> = running.take(FLEET_VERSIONS_MAX).filter(is_missing).cloned().collect();
    add(client, firmware, &bases, file, key).await
}

/// Adds or replaces the deltas from these versions.
pub(super) async fn add_from(
    client: &Client,
    firmware: &mut Firmware,
    versions: &[String],
    key: Option<&Path>,
) -> Result<(), Failure> {
    let mut bases = Vec::new();
    for version in versions {
        let id = format!("{}:{version}", firmware.name);
        bases.push(client.call(GetFirmwareRequest { id }).await?);
    }
    add(client, firmware, &bases, None, key).await
}

async fn add(
    client: &Client,
    firmware: &mut Firmware,
    bases: &[Firmware],
    file: Option<&Path>,
    key: Option<&Path>,
) -> Result<(), Failure> {
    if bases.is_empty() {
        return Ok(());
    }
    if bases.iter().chain([&*firmware]).any(|one| artifact(one).size >= 1 << WINDOW_LOG_MAX) {
        return Err(Failure::Usage("deltas need images that are smaller than 1 GiB".to_owned()));
    }
    if key.is_none() && !firmware.signature.is_empty() {
        let problem =
            "the deltas of a signed image must be signed: use drover firmware delta with --key";
        return Err(Failure::Usage(problem.to_owned()));
    }
    let key = key.map(PrivateKey::read).transpose()?;
    let new = Arc::new(image(client, firmware, file).await?);
    for base in bases {
        let (old, new) = (image(client, base, None).await?, Arc::clone(&new));
        let made = tokio::task::spawn_blocking(move || make(&old, &new)).await;
        let made = made.map_err(io::Error::from).and_then(|made| made);
        let from = &base.version;
        let Some(delta) = made.map_err(|error| Failure::Failed(format!("zstd: {error}")))? else {
            eprintln!("drover: no delta from {from}: it would save less than half of the image");
            continue;
        };
        let hashes = Hashes::of(&delta[..]).expect("memory can be read");
        let bar = Bar::new(format!("delta from {from}"));
        let sha256 = transfer::upload_slice(client, &hashes, &delta, &bar).await?.sha256;
        let (id, from_version) = (firmware.id.clone(), from.clone());
        let statement = delta_statement(&id, &artifact(firmware).sha256, from, &sha256);
        let signature = key.as_ref().map(|key| key.sign(&statement)).unwrap_or_default();
        *firmware =
            client.call(AddFirmwareDeltaRequest { id, from_version, sha256, signature }).await?;
        bar.note(&format!("the delta from {from} has {}", size(hashes.size)));
    }
    Ok(())
}

/// The verified bytes of an image: from `file`, or else from the hub.
async fn image(
    client: &Client,
    firmware: &Firmware,
    file: Option<&Path>,
) -> Result<Vec<u8>, Failure> {
    let artifact = artifact(firmware);
    if let Some(path) = file {
        let bytes = std::fs::read(path).map_err(unreadable(path))?;
        if hex::encode(ring::digest::digest(&ring::digest::SHA256, &bytes)) == artifact.sha256 {
            return Ok(bytes);
        }
    }
    let mut bytes = Vec::with_capacity(artifact.size as usize);
    let append = async |chunk: Vec<u8>| {
        bytes.extend_from_slice(&chunk);
        Ok(())
    };
    transfer::download(client, &artifact, append, &Bar::new(firmware.id.clone())).await?;
    Ok(bytes)
}

/// `None` if the delta would be larger than half of `new`. Both images are smaller than the largest window.
fn make(old: &[u8], new: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let largest = old.len().max(new.len());
    let level = if largest <= SMALL_BYTES_MAX { 19 } else { 9 };
    let mut encoder = Encoder::with_ref_prefix(Vec::new(), level, old)?;
    // Without these two, zstd finds matches only in the end of the old image.
    encoder.window_log((largest.max(1 << 10).ilog2() + 1).min(WINDOW_LOG_MAX))?;
    encoder.long_distance_matching(true)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(new.len() as u64))?;
    let is_too_large = |delta: &Vec<u8>| delta.len() > new.len() / 2;
    for part in new.chunks(PART_BYTES as usize) {
        encoder.write_all(part)?;
        if is_too_large(encoder.get_ref()) {
            return Ok(None);
        }
    }
    let delta = encoder.finish()?;
    if is_too_large(&delta) {
        return Ok(None);
    }
    // The hub does not apply deltas. Decoding checks the size and the checksum of the result.
    let mut decoder = Decoder::with_ref_prefix(&delta[..], old)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    io::copy(&mut decoder, &mut io::sink())?;
    drop(decoder);
    Ok(Some(delta))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that cannot be compressed.
    fn noise(length: usize) -> Vec<u8> {
        let mut state = length as u64;
        let mut next = move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            ((state >> 32) as u32).to_le_bytes()
        };
        let mut bytes = Vec::with_capacity(length + 4);
        while bytes.len() < length {
            bytes.extend_from_slice(&next());
        }
        bytes
    }

    #[test]
    fn a_delta_reaches_the_start_of_an_image_that_is_larger_than_the_usual_window() {
        let old = noise(SMALL_BYTES_MAX + 4);
        let new = [b"a new header", &old[100..]].concat();
        let delta = make(&old, &new).unwrap().expect("the images are almost the same");
        assert!(delta.len() < 20_000, "{} bytes", delta.len());
    }

    #[test]
    fn unrelated_images_have_no_delta() {
        assert_eq!(make(&noise(50_000), &noise(50_004)).unwrap(), None);
        assert_eq!(make(b"1", b"2").unwrap(), None);
    }
}
