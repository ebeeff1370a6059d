//! Finds the last valid position of a device: in its readings, or else in its reported properties or its tags.
//!
//! A map asks this for thousands of devices. So the search opens only the newest messages, and never a segment.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::definitions::Scope;
use drover_core::document::Value;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::readings::position::{Coordinates, Point, Search};
use minicbor::{Decode, Encode};

use super::measured::{Opened, Run};
use super::readings::{EVER, Subject};
use super::rollups;
use super::runs::Listing;
use super::stream::{View, between_truncations, earliest_stamp};
use crate::storage::keys::RunClass;
use crate::storage::records::{state, tag_history};
use crate::storage::{Error, Order, Storage};

/// Limits of the search in one device's messages that are not sealed.
const RUNS_MAX: usize = 32;
const PARSED_BYTES_MAX: u64 = 256 * 1024;
/// The last days with rollups that are searched, however old they are.
const DAYS_MAX: usize = 3;
const NAME_CHARACTERS_MAX: usize = 80;

/// Where a device is.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Position {
    #[n(0)]
    pub device: DeviceId,
    /// The tag `name`; empty if there is none.
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub is_connected: bool,
    #[n(3)]
    pub point: Point,
    /// When it was measured, and its readings. `None` if it comes from the twin.
    #[n(4)]
    pub measured: Option<(LogTime, Coordinates)>,
}

type Fix = (LogTime, (Point, Coordinates));

/// `None` if the device has no valid position, or does not exist.
pub fn of(
    storage: &dyn Storage,
    shard: ShardId,
    id: &DeviceId,
    search: Search<'_>,
    scope: Option<&Scope>,
) -> Result<Option<Position>, Error> {
    let records = state::device(storage, shard, id)?.zip(state::twin(storage, shard, id)?);
    let Some((device, twin)) = records else { return Ok(None) };
    let start = scope.map(|it| tag_history::start(storage, shard, [it], &device)).transpose()?;
    let subject =
        Subject::of(storage, shard, &device).since(start.unwrap_or_default()).corrected()?;
    let fix = between_truncations(storage, shard, |view| newest(&subject, view, search))?;
    let name = twin.tags.get("name").and_then(Value::as_text).unwrap_or_default();
    let name = name.chars().take(NAME_CHARACTERS_MAX).collect();
    let found = fix.map(|(at, (point, names))| (point, Some((at, names)))).or_else(|| {
        let documents =
            [twin.reported.properties, Arc::unwrap_or_clone(twin.tags)].map(Value::Object);
        let (point, _) = documents.iter().find_map(|document| search.in_document(document))?;
        Some((point, None))
    });
    let is_connected = device.presence.connected_since.is_some() || device.asset.is_some();
    Ok(found.map(|(point, measured)| Position {
        device: device.id,
        name,
        is_connected,
        point,
        measured,
    }))
}

fn newest(subject: &Subject<'_>, view: &View, search: Search<'_>) -> Result<Option<Fix>, Error> {
    let Subject { storage, shard, device, .. } = *subject;
    let since = earliest_stamp(storage, shard, &view.stream, view.sealed.until)?;
    // A stamp later than the log's time is wrong: it comes from before a regression.
    let until = view.stream.at.next().max(since);
    let listing =
        Listing::new(storage, shard, &view.stream, device, RunClass::Telemetry, since..until);
    let mut runs: Vec<_> = listing.newest(RUNS_MAX)?.into_iter().map(Run::of).collect();
    runs.sort_by_key(|run| Reverse(run.measured().latest_ms));
    let (mut best, mut parsed) = (None::<Fix>, 0);
    for run in runs {
        let opened = run.open(storage, shard, view, device, Offset::default())?;
        let messages = opened.map(Opened::messages).transpose()?.unwrap_or_default();
        subject.for_samples(&messages, |_, sample| {
            if best.as_ref().is_none_or(|(at, _)| *at <= sample.time)
                && let Some(found) = search.in_document(&sample.values)
            {
                best = Some((sample.time, found));
            }
        });
        parsed += run.record.bytes;
        if best.is_some() || parsed >= PARSED_BYTES_MAX {
            break;
        }
    }
    // A late sample may be older than the sealed ones.
    if best.as_ref().is_some_and(|(at, _)| *at >= since) {
        return Ok(best);
    }
    Ok(rolled_up(subject, search)?.into_iter().chain(best).max_by_key(|(at, _)| *at))
}

/// Rollups have the last value of each name and hour. Values of the same time belong together.
fn rolled_up(subject: &Subject<'_>, search: Search<'_>) -> Result<Option<Fix>, Error> {
    let Subject { storage, shard, device, .. } = *subject;
    let days = rollups::some(storage, shard, device, &EVER, Order::Descending, DAYS_MAX)?;
    let last = |stored: &rollups::Stored| -> Option<Fix> {
        let mut by_time = BTreeMap::<LogTime, BTreeMap<String, Value>>::new();
        for name in stored.day.names().filter(|name| search.wants(name)) {
            let hours = stored.day.hours(name).unwrap_or_default();
            let hours = hours.buckets(stored.midnight, &EVER, |hour| hour);
            for ((_, at), value) in hours.into_iter().filter_map(|hour| hour.times.zip(hour.last)) {
                by_time.entry(at).or_default().insert(name.to_owned(), value);
            }
        }
        let unmixed = by_time.range(subject.start.unmixed_from()..);
        unmixed.rev().find_map(|(at, values)| Some((*at, search.among(values)?)))
    };
    // The hidden samples of a day have their own record.
    Ok(days.chunk_by(|one, next| one.midnight == next.midnight).find_map(|records| {
        let own = records.iter().filter(|stored| subject.has(stored.generation));
        own.filter_map(last).max_by_key(|(at, _)| *at)
    }))
}
