//! The readings of all devices that match a condition, for the widgets of dashboards: their mean and range, and their latest values.
//!
//! A fleet query finds the devices, so a caller's scope applies as it does to any query. Each call has a budget of devices and of time.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_cluster::admission::Pool;
use drover_cluster::hub::audit::current_holder;
use drover_cluster::{Cluster, Error};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::parse_object;
use drover_core::query::fleet::Attribute;
use drover_core::query::{AssetUse, Expression, Path};
use drover_core::readings::{self, Bucket};
use drover_proto::admin::{
    FleetBucket, IncompleteBucket, LatestReadings, ListLatestReadingsRequest,
    ListLatestReadingsResponse, Reading, SummarizeConsumptionRequest, SummarizeConsumptionResponse,
    SummarizeFleetReadingsRequest, SummarizeFleetReadingsResponse,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::convert;
use super::readings::{grid, reading, times};
use super::status::{self, Invalid};

const SUMMARIZED_MAX: usize = 500;
const LISTED_MAX: usize = 100;
const NAMES_MAX: usize = 8;
const BUCKETS_MAX: u64 = 1_000;
/// Calls of each method that a node runs at a time. One caller gets two.
const TURNS: usize = 3;
/// Devices that one call reads at a time.
pub(super) const DEVICES_AT_ONCE: usize = 4;
/// How long a call may wait for its turn, and how long it may then run.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The turns of one node. Each method has its own, so that slow charts do not delay tables. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct FleetReadings {
    summaries: Pool,
    tables: Pool,
}

impl FleetReadings {
    pub(crate) fn new() -> Self {
        let turns = || Pool::new("fleet readings", TURNS);
        Self { summaries: turns(), tables: turns() }
    }

    pub(crate) async fn summarize(
        &self,
        cluster: &Cluster,
        request: SummarizeFleetReadingsRequest,
    ) -> Result<SummarizeFleetReadingsResponse, Status> {
        in_turn(&self.summaries, summarize(cluster, request)).await
    }

    pub(crate) async fn consumption(
        &self,
        cluster: &Cluster,
        request: SummarizeConsumptionRequest,
    ) -> Result<SummarizeConsumptionResponse, Status> {
        in_turn(&self.summaries, super::consumption::summarize(cluster, request)).await
    }

    pub(crate) async fn latest(
        &self,
        cluster: &Cluster,
        request: ListLatestReadingsRequest,
    ) -> Result<ListLatestReadingsResponse, Status> {
        in_turn(&self.tables, latest(cluster, request)).await
    }
}

async fn in_turn<T>(
    turns: &Pool,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let turn = turns.take_within(&current_holder(), 1, TIME_MAX).await;
    let _turn = turn.map_err(|exhausted| status::of(Error::from(exhausted)))?;
    timeout(TIME_MAX, Box::pin(work)).await.unwrap_or_else(|_| {
        let advice = "choose fewer devices or a shorter period";
        let text = format!("reading these devices takes more than {TIME_MAX:?}: {advice}");
        Err(status::refused(Code::ResourceExhausted, "FLEET_READINGS_TOO_SLOW", &text))
    })
}

async fn summarize(
    cluster: &Cluster,
    request: SummarizeFleetReadingsRequest,
) -> Result<SummarizeFleetReadingsResponse, Status> {
    let times = times(request.from, request.until).map_err(status::of)?;
    let grid = grid(request.every).map_err(status::of)?;
    if times.end.get().saturating_sub(times.start.get()) / grid.every_ms() > BUCKETS_MAX {
        let problem = format!("there would be more than {BUCKETS_MAX} buckets: make them longer");
        return Err(status::of(Invalid::new("every", problem)));
    }
    let name = listed_name("name", &request.name)?;
    let devices =
        Box::pin(cluster.with_predecessors(&request.devices)).await.map_err(status::of)?;
    let (found, truncated) = find(cluster, "deviceId", &devices, SUMMARIZED_MAX).await?;
    let (name, times) = (&name, &times);
    let mut summaries = stream::iter(found)
        .map(|(device, _)| async move {
            Box::pin(cluster.chart(&device, name, times.clone(), grid)).await
        })
        .buffered(DEVICES_AT_ONCE);
    let (mut buckets, mut devices, mut kept_from) = (BTreeMap::new(), 0, None);
    let mut reasons = BTreeMap::new();
    while let Some(summary) = summaries.try_next().await.map_err(status::of)? {
        devices += u32::from(add_device(&mut buckets, &summary.buckets, cluster.now()));
        kept_from = summary.kept_from.max(kept_from);
        reasons.extend(summary.buckets.into_iter().filter_map(|it| Some((it.start, it.reason?))));
    }
    let marked =
        |(start, reason)| IncompleteBucket { start: Some(convert::timestamp(start)), reason };
    let incomplete = reasons.into_iter().map(marked).collect();
    let (buckets, messages_kept_from) =
        (buckets.into_values().collect(), kept_from.map(convert::timestamp));
    Ok(SummarizeFleetReadingsResponse {
        buckets,
        devices,
        truncated,
        messages_kept_from,
        incomplete,
    })
}

/// Adds the buckets of one device, which cover the period without gaps. Returns whether the device has numbers.
///
/// Devices send at different moments. So each keeps its last value for up to twice its usual interval, or else the mean of a short
/// bucket would depend on which devices happened to send in it. No value is kept for a bucket that begins after `now`.
fn add_device(
    fleet: &mut BTreeMap<LogTime, FleetBucket>,
    buckets: &[Bucket],
    now: LogTime,
) -> bool {
    let filled: Vec<_> = (0..buckets.len()).filter(|at| buckets[*at].mean().is_some()).collect();
    let mut intervals: Vec<_> = filled.windows(2).map(|pair| pair[1] - pair[0]).collect();
    intervals.sort_unstable();
    let usual = intervals.get(intervals.len().saturating_sub(1) / 2).copied().unwrap_or(1);
    let mut held = None;
    for (place, bucket) in buckets.iter().enumerate() {
        let range = bucket.numbers.least.zip(bucket.numbers.greatest);
        let figures = if let Some((mean, (least, greatest))) = bucket.mean().zip(range) {
            // The sum of huge numbers overflows.
            let mean = mean.max(least).min(greatest);
            let last = bucket.last.as_ref().and_then(readings::number).unwrap_or(mean);
            held = Some((place + 2 * usual, last));
            Some([mean, least, greatest])
        } else {
            held.filter(|(until, _)| place < *until && bucket.start <= now)
                .map(|(_, last)| [last; 3])
        };
        let Some([mean, least, greatest]) = figures else { continue };
        let start = Some(convert::timestamp(bucket.start));
        let empty = FleetBucket { start, devices: 0, mean: 0.0, least, greatest };
        let all = fleet.entry(bucket.start).or_insert(empty);
        all.devices += 1;
        all.mean += mean / f64::from(all.devices) - all.mean / f64::from(all.devices);
        (all.least, all.greatest) = (all.least.min(least), all.greatest.max(greatest));
    }
    !filled.is_empty()
}

async fn latest(
    cluster: &Cluster,
    request: ListLatestReadingsRequest,
) -> Result<ListLatestReadingsResponse, Status> {
    if !(1..=NAMES_MAX).contains(&request.names.len()) {
        return Err(status::of(Invalid::new("names", format!("give 1 to {NAMES_MAX} names"))));
    }
    let names = request.names.into_iter().map(|asked| Ok((listed_name("names", &asked)?, asked)));
    let names = &names.collect::<Result<Vec<_>, Status>>()?;
    let columns = "deviceId, connectionState, wasConnected, tags";
    let (found, truncated) = find(cluster, columns, &request.devices, LISTED_MAX).await?;
    let rows = stream::iter(found).map(|(device, row)| async move {
        let listed = names.iter().map(|(listed, _)| listed.clone()).collect();
        let newest =
            cluster.newest_readings_with(&device, Some(listed)).await.map_err(status::of)?;
        let readings = names.iter().filter_map(|(listed, asked)| {
            let found = newest.iter().find(|each| each.name == *listed)?;
            Some(Reading { name: asked.clone(), ..reading(found.clone()) })
        });
        let (device_id, readings) = (device.to_string(), readings.collect());
        Ok::<_, Status>(LatestReadings { device_id, row, readings })
    });
    let devices = rows.buffered(DEVICES_AT_ONCE).try_collect().await?;
    Ok(ListLatestReadingsResponse { devices, truncated })
}

/// The name of a reading as the hub lists it.
pub(super) fn listed_name(field: &'static str, name: &str) -> Result<String, Status> {
    let path = Path::parse(name).map_err(|wrong| Invalid::new(field, wrong.to_string()));
    Ok(readings::written(&path.map_err(status::of)?.segments))
}

/// At most `limit` devices that match, each with its row of these columns, and whether more match.
async fn find(
    cluster: &Cluster,
    columns: &str,
    condition: &str,
    limit: usize,
) -> Result<(BTreeMap<DeviceId, String>, bool), Status> {
    // Parsed alone, so that it cannot add a clause to the statement.
    Expression::<Attribute>::condition(condition)
        .map_err(|wrong| status::of(Invalid::new("devices", wrong.to_string())))?;
    let condition = if matches!(condition.trim(), "" | "*") { "true" } else { condition };
    let cluster = cluster.with_assets(AssetUse::IfFiltered);
    let statement = format!("SELECT {columns} FROM devices WHERE {condition}");
    let (mut rows, mut from) = (Vec::new(), None);
    loop {
        let wanted = (limit + 1 - rows.len()).min(1_000) as u32;
        let page = cluster.query(&statement, from, wanted).await.map_err(status::of)?;
        rows.extend(page.rows);
        from = page.next;
        if from.is_none() || rows.len() > limit {
            break;
        }
    }
    let is_truncated = rows.len() > limit;
    let identified = rows.into_iter().take(limit).filter_map(|row| {
        let id = parse_object(row.as_bytes()).ok()?.get("deviceId")?.as_text()?.parse().ok()?;
        Some((id, row))
    });
    Ok((identified.collect(), is_truncated))
}

#[cfg(test)]
mod tests {
    use drover_core::readings::{Buckets, Grid};
    use tokio::time::Instant;

    use super::*;

    /// Each bucket of 10 ms as `devices: least mean greatest`, for devices with these times and values. The present is 85.
    fn summary(devices: &[&[(u64, f64)]]) -> Vec<String> {
        let (grid, mut fleet) = (Grid::new(10).expect("not zero"), BTreeMap::new());
        for samples in devices {
            let mut buckets = Buckets::default();
            for (at, value) in *samples {
                buckets.add(grid, LogTime::new(*at), &readings::shortest(*value));
            }
            let all = buckets.with_gaps(grid, &(LogTime::new(0)..LogTime::new(200)));
            add_device(&mut fleet, &all, LogTime::new(85));
        }
        let shown = |FleetBucket { devices, least, mean, greatest, .. }| {
            format!("{devices}: {least:?} {mean:?} {greatest:?}")
        };
        fleet.into_values().map(shown).collect()
    }

    #[test]
    fn a_device_that_sends_often_weighs_no_more_than_the_others() {
        let often = [(1, 0.0), (2, 2.0), (3, 4.0)];
        assert_eq!(summary(&[&often, &[(4, 10.0)], &[]])[0], "2: 0.0 6.0 10.0");
    }

    #[test]
    fn a_device_counts_between_its_readings_but_not_once_it_is_silent_or_in_the_future() {
        let steady = [(10, 4.0), (30, 4.0), (50, 4.0), (70, 4.0)];
        let mut expected = vec!["1: 2.0 2.0 2.0"];
        expected.extend(["2: 2.0 3.0 4.0"; 5]);
        expected.extend(["1: 4.0 4.0 4.0"; 3]);
        assert_eq!(summary(&[&[(0, 2.0), (20, 2.0)], &steady]), expected);
    }

    #[test]
    fn huge_numbers_have_a_finite_mean() {
        let (high, low) = ([(1, 1e308), (2, 1e308)], [(1, -1e308), (2, -1e308)]);
        assert_eq!(summary(&[&high, &low])[0], "2: -1e308 0.0 1e308");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_loses_its_turn_and_a_long_queue_is_refused() {
        let (turns, begun) = (Pool::new("turns", 1), Instant::now());
        let slow = in_turn(&turns, std::future::pending::<Result<(), Status>>()).await;
        assert_eq!(slow.map_err(|status| status.code()), Err(Code::ResourceExhausted));
        assert!(begun.elapsed() >= TIME_MAX);
        let _taken =
            turns.try_take(&current_holder(), 1).expect("the slow call has returned its turn");
        let waiting = in_turn(&turns, async { Ok(()) }).await.expect_err("there is no turn");
        assert!(waiting.message().contains("is full"), "{waiting}");
    }
}
