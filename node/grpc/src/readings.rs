//! The gRPC service `drover.admin.v1.Readings`: what devices measure.

use std::ops::Range;

use drover_cluster::features::readings::api::{ReadingPosition, Summary};
use drover_core::document::Value;
use drover_core::ids::{LogTime, Offset};
use drover_core::json::render_value;
use drover_core::readings::consumption::Bar;
use drover_core::readings::{self, Grid};
use drover_proto::admin::readings_server::Readings;
use drover_proto::admin::{
    Bucket, ConsumptionBar, DeviceClock, GetNewestReadingsRequest, GetNewestReadingsResponse,
    ListLatestReadingsRequest, ListLatestReadingsResponse, ListReadingsRequest,
    ListReadingsResponse, Reading, SummarizeConsumptionRequest, SummarizeConsumptionResponse,
    SummarizeFleetReadingsRequest, SummarizeFleetReadingsResponse, SummarizeReadingsRequest,
    SummarizeReadingsResponse,
};
use prost_types::Timestamp;
use tonic::{Request, Response};

use super::convert;
use super::service::{Reply, Service};
use super::status::{self, Invalid};

#[tonic::async_trait]
impl Readings for Service {
    async fn get_newest_readings(
        &self,
        request: Request<GetNewestReadingsRequest>,
    ) -> Reply<GetNewestReadingsResponse> {
        let GetNewestReadingsRequest { device_id, module_id } = request.into_inner();
        let device = convert::identity(&device_id, &module_id).map_err(status::of)?;
        let readings = self.cluster.newest_readings(&device).await.map_err(status::of)?;
        if readings.is_empty() {
            self.cluster.check_known(&device).await.map_err(status::of)?;
        }
        let with_clock = readings.iter().filter(|reading| reading.clock.is_some());
        let clock = with_clock
            .max_by_key(|reading| (reading.offset, reading.at))
            .and_then(|last| last.clock)
            .map(clock);
        let readings = readings.into_iter().map(reading).collect();
        Ok(Response::new(GetNewestReadingsResponse { readings, clock }))
    }

    async fn list_readings(
        &self,
        request: Request<ListReadingsRequest>,
    ) -> Reply<ListReadingsResponse> {
        let request = request.into_inner();
        let device = convert::identity(&request.device_id, &request.module_id);
        let device = device.map_err(status::of)?;
        let times = times(request.from, request.until).map_err(status::of)?;
        let limit = convert::page_size(request.page_size).map_err(status::of)?;
        let after = place(&request.page_token).map_err(status::of)?;
        let found = self.cluster.readings(&device, &request.name, times, after, limit).await;
        let (readings, next) = found.map_err(status::of)?;
        if readings.is_empty() && after.is_none() && next.is_none() {
            self.cluster.check_known(&device).await.map_err(status::of)?;
        }
        Ok(Response::new(ListReadingsResponse {
            readings: readings.into_iter().map(reading).collect(),
            next_page_token: next
                .map(|(time, offset)| format!("{time}.{offset}"))
                .unwrap_or_default(),
        }))
    }

    async fn summarize_readings(
        &self,
        request: Request<SummarizeReadingsRequest>,
    ) -> Reply<SummarizeReadingsResponse> {
        let request = request.into_inner();
        let device = convert::identity(&request.device_id, &request.module_id);
        let device = device.map_err(status::of)?;
        let times = times(request.from, request.until).map_err(status::of)?;
        let grid = grid(request.every).map_err(status::of)?;
        let summary = self.cluster.chart(&device, &request.name, times.clone(), grid).await;
        let Summary { buckets, kept_from, held_until } = summary.map_err(status::of)?;
        if buckets.iter().all(|it| it.count == 0) {
            self.cluster.check_known(&device).await.map_err(status::of)?;
        }
        let mut increase = None;
        if request.with_increase {
            let bar = Box::pin(self.cluster.increase(&device, &request.name, times)).await;
            let Bar { increase: sum, resets, is_incomplete } = bar.map_err(status::of)?;
            let incomplete_devices = is_incomplete.into();
            increase = Some(ConsumptionBar { increase: sum, resets, incomplete_devices });
        }
        Ok(Response::new(SummarizeReadingsResponse {
            increase,
            held_until: held_until.map(convert::timestamp),
            buckets: buckets.into_iter().map(bucket).collect(),
            messages_kept_from: kept_from.map(convert::timestamp),
        }))
    }

    async fn summarize_fleet_readings(
        &self,
        request: Request<SummarizeFleetReadingsRequest>,
    ) -> Reply<SummarizeFleetReadingsResponse> {
        self.fleet_readings.summarize(&self.cluster, request.into_inner()).await.map(Response::new)
    }

    async fn summarize_consumption(
        &self,
        request: Request<SummarizeConsumptionRequest>,
    ) -> Reply<SummarizeConsumptionResponse> {
        let summary = self.fleet_readings.consumption(&self.cluster, request.into_inner());
        summary.await.map(Response::new)
    }

    async fn list_latest_readings(
        &self,
        request: Request<ListLatestReadingsRequest>,
    ) -> Reply<ListLatestReadingsResponse> {
        self.fleet_readings.latest(&self.cluster, request.into_inner()).await.map(Response::new)
    }
}

pub(super) fn times(
    from: Option<Timestamp>,
    until: Option<Timestamp>,
) -> Result<Range<LogTime>, Invalid> {
    Ok(convert::required_time("from", from)?..convert::required_time("until", until)?)
}

pub(super) fn grid(every: Option<prost_types::Duration>) -> Result<Grid, Invalid> {
    let every = every.and_then(convert::duration);
    let grid = every.and_then(|every| Grid::new(every.as_millis().try_into().ok()?));
    grid.ok_or_else(|| Invalid::new("every", "give the length of a bucket: at least 1 ms"))
}

pub(super) fn reading(reading: readings::Reading) -> Reading {
    Reading {
        name: reading.name,
        time: Some(convert::timestamp(reading.at)),
        value: render_value(&reading.value),
        offset: reading.offset.get(),
        received: reading.clock.map(|clock| convert::timestamp(clock.received)),
    }
}

pub(super) fn clock(clock: readings::Clock) -> DeviceClock {
    let offset =
        |claimed: LogTime| claimed.get().cast_signed() - clock.received.get().cast_signed();
    DeviceClock { source: clock.source.name().to_owned(), offset_ms: clock.claimed.map(offset) }
}

fn place(token: &str) -> Result<Option<ReadingPosition>, Invalid> {
    let place = || {
        let (time, offset) = token.split_once('.')?;
        Some((LogTime::new(time.parse().ok()?), Offset::new(offset.parse().ok()?)))
    };
    let wrong =
        || Invalid::new("page_token", "use the next_page_token of the page before, unchanged");
    (!token.is_empty()).then(|| place().ok_or_else(wrong)).transpose()
}

fn bucket(bucket: readings::Bucket) -> Bucket {
    let value = |value: Option<&Value>| value.map(render_value).unwrap_or_default();
    Bucket {
        start: Some(convert::timestamp(bucket.start)),
        count: bucket.count,
        mean: bucket.mean(),
        least: bucket.numbers.least,
        greatest: bucket.numbers.greatest,
        first: value(bucket.first.as_ref()),
        last: value(bucket.last.as_ref()),
        held_ms: bucket.area.map(|area| area.ms),
        incomplete: bucket
            .reason
            .as_ref()
            .map(|_| true)
            .or(bucket.area.map(|_| bucket.is_estimate)),
        reason: bucket.reason,
    }
}
